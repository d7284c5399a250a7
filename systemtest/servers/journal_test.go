package servers

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
)

// A journal keeps what the sidecars of a test print, in one order. Safe for concurrent use.
type journal struct {
	mu   sync.Mutex
	text strings.Builder
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// lines returns the lines that have all the parts.
func (j *journal) lines(parts ...string) (found []string) {
	for line := range strings.Lines(j.String()) {
		if containsAll(line, parts...) {
			found = append(found, line)
		}
	}
	return found
}

// writer returns the output of one process. Its name begins each of its lines.
func (j *journal) writer(name string) io.Writer { return &journalWriter{journal: j, name: name} }

type journalWriter struct {
	journal *journal
	name    string
	partial []byte
}

func (w *journalWriter) Write(p []byte) (int, error) {
	w.journal.mu.Lock()
	defer w.journal.mu.Unlock()
	w.partial = append(w.partial, p...)
	for {
		line, rest, whole := bytes.Cut(w.partial, []byte("\n"))
		if !whole {
			return len(p), nil
		}
		w.journal.text.WriteString(w.name + " " + string(line) + "\n")
		w.partial = rest
	}
}

// deletions returns the warnings with which sidecars report that they have deleted keys. It leaves out keys that a
// hand-over has stored on another server first.
func (j *journal) deletions() []string {
	return slices.DeleteFunc(j.lines(`level=WARN msg="keys were deleted from a cache server"`), func(line string) bool {
		return strings.Contains(line, "their new owner has stored them")
	})
}

func (r *fixture) wantNoDeletion() {
	r.Helper()
	if lines := r.log.deletions(); len(lines) > 0 {
		r.Fatalf("keys were deleted: %s", lines)
	}
}

// awaitDeletion waits for the one warning that counts the keys which were deleted from a server.
func (r *fixture) awaitDeletion(name string, keys int) {
	r.Helper()
	r.eventually(func() error {
		lines := r.log.deletions()
		if len(lines) != 1 || !strings.Contains(lines[0], fmt.Sprintf(" server=%s keys=%d ", name, keys)) {
			return fmt.Errorf("want one warning of %d keys on %s, got %q", keys, name, lines)
		}
		return nil
	})
}
