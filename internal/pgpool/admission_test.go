package pgpool

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"ringside/shard"
)

func admissionOf(capacity, queue int, wait time.Duration) *admission {
	return newAdmission("s1", queue, wait, capacity)
}

// Guards P6: first in, first out; what is over the bound is refused before it waits.
func TestAdmissionIsFIFOAndBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(1, 3, time.Hour)
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		order := make(chan int, 3)
		for i := range 3 {
			go func() {
				if err := a.enter(context.Background(), Request); err != nil {
					t.Error(err)
				}
				order <- i
				a.leave()
			}()
			synctest.Wait()
		}
		if err := a.enter(t.Context(), Request); !errors.Is(err, shard.ErrOverloaded) {
			t.Errorf("a full queue: %v", err)
		}
		a.leave()
		for want := range 3 {
			if got := <-order; got != want {
				t.Errorf("request %d was served in place %d", got, want)
			}
		}
		synctest.Wait()
		s := a.stats(time.Now())
		if s.LastShed.IsZero() {
			t.Error("when a request was shed is not known")
		}
		if s.LastShed = (time.Time{}); s != (QueueStats{Counts: Counts{Served: 4, ShedFull: 1}}) {
			t.Errorf("%+v", s)
		}
	})
}

func TestAdmissionGivesUpInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(1, 10, 500*time.Millisecond)
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		err := a.enter(t.Context(), Request)
		if waited := time.Since(start); !errors.Is(err, shard.ErrOverloaded) || waited != 500*time.Millisecond {
			t.Errorf("%v after %v", err, waited)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := a.enter(ctx, Request); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the caller went away: %v", err)
		}
		if s := a.stats(time.Now()); s.Waiting != 0 || s.ShedLate != 1 || s.InUse != 1 {
			t.Errorf("%+v", s)
		}
	})
}

func TestControlGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(1, 1, time.Hour)
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		order := make(chan Class, 2)
		for _, c := range []Class{Request, Control} { // the second is over the bound, which is not for it
			go func() {
				if err := a.enter(context.Background(), c); err != nil {
					t.Error(err)
				}
				order <- c
				a.leave()
			}()
			synctest.Wait()
		}
		a.leave()
		if first := <-order; first != Control {
			t.Error("a Request went before Control")
		}
		<-order
	})
}

func TestAdmissionRefusesWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(1, 10, time.Hour)
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		down := errors.New("down")
		told := make(chan error, 2)
		go func() { told <- a.enter(context.Background(), Request) }()
		synctest.Wait()
		a.refuse(down)
		if err := <-told; err != down {
			t.Errorf("a waiting request was told %v", err)
		}
		a.leave()
		if err := a.enter(t.Context(), Request); err != down {
			t.Errorf("a new request was told %v", err)
		}
		if err := a.enter(t.Context(), Control); err != nil {
			t.Errorf("Control was told %v", err)
		}
		a.resume()
		go func() { told <- a.enter(context.Background(), Request) }()
		synctest.Wait()
		a.leave()
		if err := <-told; err != nil {
			t.Errorf("after recovery: %v", err)
		}
	})
}

func TestAdmissionResizes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(2, 10, time.Hour)
		admitted := make(chan struct{}, 10)
		for range 5 {
			go func() {
				if err := a.enter(context.Background(), Request); err != nil {
					t.Error(err)
				}
				admitted <- struct{}{}
			}()
		}
		count := func(want int) {
			t.Helper()
			synctest.Wait()
			if got := len(admitted); got != want {
				t.Errorf("%d are admitted, want %d", got, want)
			}
		}
		count(2)
		a.resize(4)
		count(4)
		a.resize(1)
		a.leave()
		a.leave()
		a.leave()
		count(4)
		a.leave()
		count(5)
		a.leave()
	})
}

// A waiter that is admitted in the very moment its caller goes away hands the session on.
func TestAdmissionDoesNotLoseASessionToALeavingCaller(t *testing.T) {
	a := admissionOf(1, 100, time.Hour)
	for range 2000 {
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			if a.enter(ctx, Request) == nil {
				a.leave()
			}
			close(done)
		}()
		go cancel()
		a.leave()
		<-done
		cancel()
	}
	if s := a.stats(time.Now()); s.InUse != 0 || s.Waiting != 0 {
		t.Errorf("%+v", s)
	}
}

// How long sessions have been in use is known at any time, also of those that still are.
func TestAdmissionKnowsHowLongSessionsWereHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(2, 10, time.Minute)
		held := func(want time.Duration) {
			t.Helper()
			if got := a.stats(time.Now()).Held; got != want {
				t.Errorf("%v, want %v", got, want)
			}
		}
		time.Sleep(time.Second)
		held(0)
		for _, c := range []Class{Request, Background, Control} { // Background is shed: half of the permits are in use
			if err := a.enter(t.Context(), c); (err != nil) != (c == Background) {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		held(4 * time.Second) // one for three seconds, the other for one
		a.leave()
		time.Sleep(time.Second)
		held(5 * time.Second)
		a.withdraw(Request)
		time.Sleep(time.Second)
		held(5 * time.Second)
	})
}

// Guards P6: a Batch has waited in another queue before. If it queued anew it would always time out first, and under
// overload only Requests would be served.
func TestABatchKeepsItsTurnAmongRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 500 * time.Millisecond
		a := admissionOf(1, 2, wait)
		if err := a.enter(t.Context(), Request); err != nil {
			t.Fatal(err)
		}
		order := make(chan string, 3)
		come := func(ctx context.Context, c Class, name string) {
			go func() {
				if err := a.enter(ctx, c); err != nil {
					order <- err.Error()
					return
				}
				order <- name
				a.leave()
			}()
			time.Sleep(10 * time.Millisecond)
		}
		come(t.Context(), Request, "the write before")
		load, cancel := context.WithTimeout(t.Context(), wait)
		defer cancel()
		time.Sleep(10 * time.Millisecond)
		come(t.Context(), Request, "the write after") // and the queue is full
		come(load, Batch, "the load")
		a.leave()
		for _, want := range []string{"the write before", "the load", "the write after"} {
			if got := <-order; got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
	})
}

func TestABatchWhoseTimeIsOverGetsNoFurtherAttempt(t *testing.T) {
	a := admissionOf(1, 2, time.Hour)
	over, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	if err := a.reenter(over, Batch, time.Now()); !errors.Is(err, context.DeadlineExceeded) || a.stats(time.Now()).InUse != 0 {
		t.Errorf("%v, %+v", err, a.stats(time.Now()))
	}
}

// Guards P6: Background work takes nothing from waiting requests, and never waits itself.
func TestBackgroundWorkHasWhatRequestsLeave(t *testing.T) {
	for _, c := range []struct {
		inUse, capacity, waiting int
		want                     bool
	}{
		{0, 1, 0, true}, {1, 1, 0, false}, {0, 0, 0, false}, {0, 1, 1, false},
		{1, 4, 0, true}, {2, 4, 0, false}, {2, 5, 0, true}, {3, 5, 0, false}, {0, 5, 1, false},
	} {
		if got := admitsBackground(c.inUse, c.capacity, c.waiting); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(2, 10, time.Hour)
		if err := a.enter(t.Context(), Background); err != nil {
			t.Fatal(err)
		}
		if err := a.enter(t.Context(), Background); !errors.Is(err, shard.ErrOverloaded) {
			t.Errorf("half of the sessions are in use: %v", err)
		}
		if err := a.enter(t.Context(), Request); err != nil {
			t.Errorf("a request beside it: %v", err)
		}
		down := errors.New("down")
		a.refuse(down)
		if err := a.enter(t.Context(), Background); !errors.Is(err, down) {
			t.Errorf("down: %v", err)
		}
		if s := a.stats(time.Now()); s != (QueueStats{InUse: 2, Counts: Counts{Served: 1, BackgroundServed: 1, BackgroundShed: 1}}) {
			t.Errorf("%+v", s)
		}
	})
}
