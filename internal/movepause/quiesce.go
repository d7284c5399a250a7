package movepause

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"ringside/internal/wait"
)

// This file has the pause of a migration, which needs a moment in which no transaction holds a table's lock. Parsing a
// statement takes that lock, so a transaction waits before its first session.

// quietLease is how long the pause outlasts the last order. The migration takes its locks meanwhile.
const quietLease = 500 * time.Millisecond

// Quiesce holds new transactions back, and returns when all others have ended, or after about limit.
func (p *Pause) Quiesce(ctx context.Context, ask Ask, limit time.Duration) {
	if p.ask == nil {
		p.ask = ask
		p.order = Order{ID: rand.Text(), Quiesce: true, Lease: quietLease}
	}
	poll := time.Duration(0)
	for began := time.Now(); p.sendWithin(ctx, quietLease/2).Busy && time.Since(began) < limit; {
		poll = wait.Backoff(poll, firstPoll, lastPoll)
		if wait.Sleep(ctx, poll) != nil {
			return
		}
	}
}

// sendWithin keeps a silent sidecar from using up the lease of the others.
func (p *Pause) sendWithin(ctx context.Context, limit time.Duration) Report {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return p.send(ctx)
}

// Resume ends the pause of Quiesce, if there is one.
func (p *Pause) Resume(ctx context.Context) {
	p.order.Quiesce = false
	p.End(ctx, 0)
}

// Quiesces reports whether a transaction must wait before its first session.
func (g *Gate) Quiesces(now time.Time) bool {
	return slices.ContainsFunc(g.pauses, func(p standing) bool { return p.Quiesce && !now.After(p.expires) })
}
