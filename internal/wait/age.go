package wait

import "time"

// Age returns the time from then to now, for a lease or a confirmation: the longer of what the monotonic clock and the
// wall clock show. The first stands still while the machine is suspended, and the second can be set back. A wall clock
// that is set forward looks like a suspension, and only ends the lease early.
//
// Both times must come from a recent call of time.Now, give or take a duration. The sum of an old time and a monotonic
// offset has missed each step of the wall clock since, and would stay too old for ever.
func Age(then, now time.Time) time.Duration {
	return max(now.Sub(then), time.Duration(now.UnixNano()-then.UnixNano()))
}

// Since returns the Age of then at present.
func Since(then time.Time) time.Duration { return Age(then, time.Now()) }

// clockJitter is by how much the two clocks may disagree between two readings without a suspension. They are not read
// at the same instant, and errors that are only ever added would make a Clock run fast.
const clockJitter = time.Millisecond

// Clock turns times into durations that include suspensions, for leases that are stored as numbers. It never goes
// back. The zero value begins at its first reading. Not safe for concurrent use.
type Clock struct {
	last    time.Time
	elapsed time.Duration
}

// Read returns the clock's value at now, which must not precede the last reading.
func (c *Clock) Read(now time.Time) time.Duration {
	if !c.last.IsZero() {
		passed := now.Sub(c.last)
		if wall := time.Duration(now.UnixNano() - c.last.UnixNano()); wall > passed+clockJitter {
			passed = wall
		}
		c.elapsed += passed
	}
	c.last = now
	return c.elapsed
}

// Last returns the time of the last reading.
func (c *Clock) Last() time.Time { return c.last }
