package rig

import (
	"bytes"
	"io"
	"strings"
	"sync"
	"testing"

	"ringside/internal/failpoint"
)

// A Log has all lines that the processes of a cluster have printed, each after its process's name and ": ". Any
// goroutine may call its methods.
type Log struct {
	mu   sync.Mutex
	text strings.Builder
}

// NewLog returns a Log for processes that belong to no Cluster. It is checked and shown as a Cluster's is.
func NewLog(t testing.TB) *Log {
	l := &Log{}
	l.checkAtEnd(t)
	return l
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Of returns the lines of one process, without its name.
func (l *Log) Of(name string) string {
	var own strings.Builder
	for line := range strings.Lines(l.String()) {
		if rest, ok := strings.CutPrefix(line, name+": "); ok {
			own.WriteString(rest)
		}
	}
	return own.String()
}

// Writer returns the output of a process.
func (l *Log) Writer(name string) io.Writer { return &logWriter{log: l, name: name} }

type logWriter struct {
	log     *Log
	name    string
	partial []byte // the last line, until it is complete
}

func (w *logWriter) Write(p []byte) (int, error) {
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	text := append(w.partial, p...)
	end := bytes.LastIndexByte(text, '\n') + 1
	for line := range bytes.Lines(text[:end]) {
		w.log.text.WriteString(w.name + ": " + string(line))
	}
	w.partial = text[end:]
	return len(p), nil
}

func (l *Log) checkAtEnd(t testing.TB) {
	start := len(l.String())
	t.Cleanup(func() {
		printed := l.String()[start:]
		if report := findCrash(printed); report != "" {
			t.Errorf("a process has crashed: %.6000s", report)
		}
		if t.Failed() {
			t.Logf("the processes printed:\n... %s", printed[max(0, len(printed)-8000):])
		}
	})
}

// findCrash returns the log from the report of a crash on. Panics that a test has injected do not count.
func findCrash(log string) string {
	log = strings.ReplaceAll(log, "panic: "+failpoint.Injected, failpoint.Injected)
	for _, sign := range []string{"panic:", "fatal error:", "DATA RACE"} {
		if i := strings.Index(log, sign); i >= 0 {
			return log[i:]
		}
	}
	return ""
}
