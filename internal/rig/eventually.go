package rig

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"
)

// Limit bounds every wait. Only a failing test reaches it, however busy the machine is.
const Limit = 2 * time.Minute

// Eventually polls check until it returns nil. At the Limit the test fails with the last error. check must look at a
// state. It must not repeat an action that has failed, since a user would have met that failure.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	Must(t, Poll(Limit, check))
}

// Await is Eventually for a condition that has nothing to report but its name.
func Await(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Within(t, Limit, what, holds)
}

// Within is Await with a limit that the product promises. It returns how long the wait took.
func Within(t testing.TB, limit time.Duration, what string, holds func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	Must(t, Poll(limit, func() error {
		if !holds() {
			return errors.New(what)
		}
		return nil
	}))
	return time.Since(began)
}

// Poll is Eventually for a goroutine that must not end the test. Its pauses are a tenth of the time that it has waited,
// so a short wait ends promptly and a long one costs little.
func Poll(limit time.Duration, check func() error) error {
	for began := time.Now(); ; {
		waited := time.Since(began)
		err := check()
		if err == nil {
			return nil
		}
		if waited > limit {
			return fmt.Errorf("waited %v in vain: %w", limit, err)
		}
		time.Sleep(min(time.Millisecond+time.Since(began)/10, 100*time.Millisecond))
	}
}

// Background runs each step in a loop on a goroutine of its own, until the test calls stop, or ends.
func Background(t testing.TB, pause time.Duration, steps ...func()) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, step := range steps {
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(pause) {
				step()
			}
		})
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}
