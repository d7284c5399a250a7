package wait

import (
	"testing"
	"time"
)

// Guards the package's invariant. Each letter is a probe, due a second after the previous one, with a timeout of 2 s:
//
//	a  is answered
//	u  is unanswered
//	b  is unanswered, and this process pauses before it
//	d  is unanswered, and this process pauses during it
//	h  is unanswered and ends on time, but this process pauses for half of it
//	w  is unanswered and ends on time, but this process pauses for the whole of it
func TestSilenceLeavesOutOwnPauses(t *testing.T) {
	for history, seconds := range map[string]time.Duration{
		"": 0, "u": 2, "au": 3, "auu": 6, "auua": 0, "auuau": 3,
		"b": 0, "ab": 0, "ad": 0, "abu": 3, "adu": 3, "aubdu": 6, "ah": 2, "aww": 0, "awu": 3,
	} {
		var s Silence
		now := time.Unix(1, 0)
		for _, letter := range history {
			p := Probe{Due: now.Add(time.Second), Timeout: 2 * time.Second}
			if p.Began = p.Due; letter == 'b' {
				p.Began = p.Began.Add(time.Minute)
			}
			if p.Ended = p.Began.Add(p.Timeout); letter == 'd' {
				p.Ended = p.Ended.Add(time.Minute)
			}
			p.Stalled = map[rune]time.Duration{'h': p.Timeout / 2, 'w': p.Timeout}[letter]
			if now = p.Ended; letter == 'a' {
				s.Reset(now)
			} else {
				s.Unanswered(p)
			}
		}
		if got, want := s.Duration(), seconds*time.Second; got != want {
			t.Errorf("%q: silent for %v, want %v", history, got, want)
		}
	}
}
