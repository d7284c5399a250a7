package localcluster

import (
	"bytes"
	"fmt"
	"io"
	"sync"

	"ringside/internal/failpoint"
)

// panicWatch finds the first panic in the output of all of a sidecar's processes. A sidecar survives most, so its exit
// status does not tell. Panics that a test has injected do not count.
type panicWatch struct {
	next io.Writer // may be nil

	mu      sync.Mutex // guards the following
	partial []byte     // the last line, until it is complete
	found   error
}

func (w *panicWatch) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	text := append(w.partial, p...)
	end := bytes.LastIndexByte(text, '\n') + 1
	for line := range bytes.Lines(text[:end]) {
		_, value, panicked := bytes.Cut(line, []byte("panic: "))
		if panicked && w.found == nil && !bytes.HasPrefix(value, []byte(failpoint.Injected)) {
			w.found = fmt.Errorf("a sidecar has logged a panic: %s", value)
		}
	}
	if w.partial = text[end:]; w.next == nil {
		return len(p), nil
	}
	return w.next.Write(p)
}

// Panicked returns the first panic that the sidecar has logged since it was first started, or nil.
func (s *Sidecar) Panicked() error {
	s.panics.mu.Lock()
	defer s.panics.mu.Unlock()
	return s.panics.found
}
