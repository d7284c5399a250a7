package evloop

import "time"

const (
	// longWait is about the interval between requests above which parking is cheaper. A loop that waits in a system
	// call keeps the runtime's monitor thread awake and has to yield, at 200 wake-ups a second however little it does.
	longWait = 2 * time.Millisecond
	// starvedWait is how long a parked loop waits for the netpoller while all processors have work.
	starvedWait = 10 * time.Millisecond
	// shortestReading keeps one burst of upkeep from making a quiet process look busy.
	shortestReading = 20 * time.Millisecond
	// parksAfterLongWait is about how many parked waits cost as much more as one long wait in a system call does.
	parksAfterLongWait = 64
	// busyShare: a process that uses more than one part in so many of a processor is not quiet.
	busyShare = 4
)

// pace decides whether a loop blocks in a system call, or parks in the runtime's netpoller.
//
// A short wait is cheapest in a system call. After one of 10 ms, the runtime's monitor thread wakes some 60 times,
// which costs several times as much as a request. So a loop parks for as long as some of its waits are long.
//
// It does not in a busy process. While all processors have work, the runtime asks its netpoller only every 10 ms. Each
// wait would then be a long one, and the loop would stay that slow under any load.
type pace struct {
	parks int // how many more waits are parked

	// The last reading of the process's processor time.
	readAt time.Time
	used   time.Duration
}

func (p *pace) quiet() bool { return p.parks > 0 }

// note takes a wait that has ended at now. It calls processTime only after a long one.
func (p *pace) note(waited time.Duration, now time.Time, processTime func() time.Duration) {
	if waited < longWait {
		p.parks = max(p.parks-1, 0)
		return
	}
	stillQuiet := p.quiet() && waited < starvedWait && now.Sub(p.readAt) < shortestReading
	if stillQuiet {
		p.parks = parksAfterLongWait
		return
	}
	used := processTime()
	p.parks = 0
	if (used-p.used)*busyShare < now.Sub(p.readAt) {
		p.parks = parksAfterLongWait
	}
	p.readAt, p.used = now, used
}
