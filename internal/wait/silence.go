package wait

import "time"

// Tolerance is how late a probe may begin or end and still be punctual.
const Tolerance = 100 * time.Millisecond

// Probe is the timing of one health check.
type Probe struct {
	// Due is when the probe was meant to begin. The caller derives it from the times of the previous probe, not from a
	// later reading of the clock, which would hide a pause between the two.
	Due          time.Time
	Began, Ended time.Time
	Timeout      time.Duration
	Stalled      time.Duration // between Began and Ended, by a StallMeter
}

// Punctual reports whether the probe began when it was due, ended within its timeout, and had this process running for
// at least half of its time. The failure of any other probe may be the fault of this process.
func (p Probe) Punctual() bool {
	took := p.Ended.Sub(p.Began)
	return p.Began.Sub(p.Due) <= Tolerance && took <= p.Timeout+Tolerance && p.Stalled <= took/2
}

// Silence sums the time in which punctual probes of one peer went unanswered. The time since the last answer is no
// such measure:
//
//  1. The peer answers a probe.
//  2. This process is stopped for a minute.
//  3. The next probe times out, and the peer seems to have been silent for a minute.
//
// The zero value is ready for use. It is not safe for concurrent use.
type Silence struct {
	total   time.Duration
	lastEnd time.Time // of the previous probe
}

// Reset starts again from zero at the given time, usually the end of a probe that the peer has answered.
func (s *Silence) Reset(at time.Time) { *s = Silence{lastEnd: at} }

// Unanswered records a probe without an answer. A punctual one adds the time that this process has run since the end of
// the previous probe.
func (s *Silence) Unanswered(p Probe) {
	if s.lastEnd.IsZero() {
		s.lastEnd = p.Began
	}
	if p.Punctual() {
		s.total += p.Ended.Sub(s.lastEnd) - p.Stalled
	}
	s.lastEnd = p.Ended
}

// Duration returns the sum since the last Reset.
func (s *Silence) Duration() time.Duration { return s.total }
