package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
)

// Shared returns a function that gives all tests of the binary one value, such as a cluster that they leave as they
// found it. The first caller runs start. What start begins with its testing.TB lasts until the last test has ended.
func Shared[T any](start func(testing.TB) T) func(testing.TB) T {
	var (
		once  sync.Once
		value T
		ready bool
	)
	return func(t testing.TB) T {
		t.Helper()
		Permit(t)
		once.Do(func() {
			owner := &sharedTB{TB: t}
			defer owner.detached.Store(true)
			value, ready = start(owner), true
		})
		if !ready {
			t.Fatal("a shared fixture has not started: see the first test that failed")
		}
		return value
	}
}

// A sharedTB reports to the test that starts a shared value, and after the start to Main.
type sharedTB struct {
	testing.TB
	detached atomic.Bool
}

func isShared(t testing.TB) bool {
	_, shared := t.(*sharedTB)
	return shared
}

func (s *sharedTB) Cleanup(f func())         { current.exit.add(f) }
func (s *sharedTB) Context() context.Context { return context.Background() }
func (s *sharedTB) Failed() bool             { return false }

func (s *sharedTB) TempDir() string {
	dir, err := os.MkdirTemp(string(current.dir), "shared-")
	Must(s, err)
	return dir
}

func (s *sharedTB) Error(args ...any) {
	if s.detached.Load() {
		current.exit.fail(errors.New(fmt.Sprint(args...)))
		return
	}
	s.TB.Error(args...)
}

func (s *sharedTB) Fatal(args ...any) {
	if s.Error(args...); s.detached.Load() {
		runtime.Goexit()
	}
	s.FailNow()
}

func (s *sharedTB) Errorf(format string, args ...any) { s.Error(fmt.Sprintf(format, args...)) }
func (s *sharedTB) Fatalf(format string, args ...any) { s.Fatal(fmt.Sprintf(format, args...)) }

// cleanups run after the last test, in the reverse order of their addition.
type cleanups struct {
	mu    sync.Mutex // guards the following
	funcs []func()
	err   error
}

func (c *cleanups) add(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.funcs = append(c.funcs, f)
}

func (c *cleanups) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = errors.Join(c.err, err)
}

func (c *cleanups) run() error {
	for _, f := range slices.Backward(c.funcs) {
		var done sync.WaitGroup
		done.Go(f) // Fatal ends the goroutine
		done.Wait()
	}
	return c.err
}
