package wait_test

import (
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/wait"
)

// Guards P3: time in which the machine was suspended counts against a lease, and no step of the wall clock extends one.
func TestAgeAndClockCountSuspensions(t *testing.T) {
	var clock wait.Clock
	now := time.Now()
	elapsed := clock.Read(now)
	for _, step := range []struct{ running, suspended, age, onClock time.Duration }{
		{time.Second, 0, time.Second, time.Second},
		{time.Second, time.Minute, 61 * time.Second, 61 * time.Second},
		{time.Second, -time.Hour, time.Second, time.Second}, // the wall clock is set back
		{0, time.Minute, time.Minute, time.Minute},          // which hides no later suspension
		{time.Second, time.Microsecond, time.Second + time.Microsecond, time.Second},
	} {
		then := now
		now = rig.AfterSuspension(then.Add(step.running), step.suspended)
		elapsed += step.onClock
		if age, read := wait.Age(then, now), clock.Read(now); age != step.age || read != elapsed {
			t.Errorf("%+v: the age is %v, and the clock shows %v instead of %v", step, age, read, elapsed)
		}
	}
	if age := wait.Since(time.Time{}); age < 100*365*24*time.Hour {
		t.Errorf("the zero time has the age %v", age)
	}
}

// BenchmarkClock is what a hit of the near cache pays for the time, beside the monotonic clock alone.
func BenchmarkClock(b *testing.B) {
	b.Run("both", func(b *testing.B) {
		var clock wait.Clock
		for b.Loop() {
			clock.Read(time.Now())
		}
	})
	b.Run("monotonic", func(b *testing.B) {
		began := time.Now()
		for b.Loop() {
			_ = time.Since(began)
		}
	})
}
