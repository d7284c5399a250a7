package evloop

import (
	"testing"
	"time"
)

// setPace makes the loop's next wait a parked one, or one in a system call.
func setPace(t *testing.T, l *Loop, quiet bool) {
	on(t, l, func() {
		l.poll.pace.parks = 0
		if quiet {
			l.poll.pace.parks = parksAfterLongWait
		}
	})
}

// Guards E3 and E7: input, tasks and timers end either kind of wait, also right after a change between the two.
func TestNoWakeUpIsLostBetweenKindsOfWait(t *testing.T) {
	l := startLoop(t, Config{})
	c := connectTo(t, serve(t, l, echo))
	for round := range 200 {
		quiet := round%3 != 0
		setPace(t, l, quiet)
		send(t, c, "x")
		expect(t, c, "x")

		setPace(t, l, quiet)
		fired := make(chan struct{})
		on(t, l, func() { l.AfterFunc(100*time.Microsecond, func() { close(fired) }) })
		await(t, "the timer", fired)
	}
}

// The netpoller reports only changes, so input that one turn leaves in the socket brings no further report.
func TestAParkedLoopReadsWhatATurnHasLeft(t *testing.T) {
	l := startLoop(t, Config{ReadBuffer: minReadBuffer})
	c := connectTo(t, serve(t, l, echo))
	text := string(make([]byte, 16*minReadBuffer))
	setPace(t, l, true)
	send(t, c, text)
	expect(t, c, text)
}

func TestParkingAllocatesNothing(t *testing.T) {
	p, err := newPoller(1)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	allocations := testing.AllocsPerRun(20, func() {
		deadline := time.Now().Add(time.Millisecond)
		if n, _, err := p.parker.park(deadline); n != 0 || err != nil || time.Now().Before(deadline) {
			t.Errorf("without events: %d, %v, %v before the deadline", n, err, time.Until(deadline))
		}
		p.wake()
		if n, slept, err := p.parker.park(time.Time{}); n != 1 || slept || err != nil {
			t.Errorf("after a wake-up: %d, slept %v, %v", n, slept, err)
		}
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}
