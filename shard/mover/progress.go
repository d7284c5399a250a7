package mover

import (
	"cmp"
	"sync"
	"time"

	"ringside/shard"
	"ringside/shard/catalog"
)

// progress holds a part's gauge, which the driver writes and the Mover reports. Safe for concurrent use.
type progress struct {
	mu    sync.Mutex
	gauge gauge
}

// gauge is what is shown of a part.
type gauge struct {
	step         shard.MoveStep
	why          string // what holds up this step
	setback      string // why steps are being repeated; shown while there is no why
	copied, sent int64
	changes      int64
	deleted      int64
	attempts     int
	blocked      time.Duration
	rate         float64
	rated        time.Time
	ratedCopied  int64
	finished     catalog.PartState
}

func (p *progress) count(f func(g *gauge)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(&p.gauge)
}

// report is what the journal is told.
func (p *progress) report() (catalog.PartState, catalog.Progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.gauge
	if now := time.Now(); now.Sub(g.rated) >= time.Second {
		if !g.rated.IsZero() {
			g.rate = float64(g.copied-g.ratedCopied) / now.Sub(g.rated).Seconds()
		}
		g.rated, g.ratedCopied = now, g.copied
	}
	state := cmp.Or(g.finished, catalog.PartRunning)
	return state, catalog.Progress{
		Step: g.step.String(), Why: cmp.Or(g.why, g.setback), Copied: g.copied, Sent: g.sent, Changes: g.changes, Deleted: g.deleted, Rate: g.rate, Attempts: g.attempts, Blocked: g.blocked,
	}
}

func (p *progress) holdUp(why string) {
	p.count(func(g *gauge) { g.why = why })
}

// setBack says why the part repeats steps. Unlike holdUp it outlasts the step.
func (p *progress) setBack(why string) {
	p.count(func(g *gauge) { g.why, g.setback = "", why })
}
