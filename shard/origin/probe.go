package origin

import (
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/shard"
)

// probePause is how long polls carry no probe after the server has refused one.
const probePause = time.Second

// prober is what SetProbe was given.
type prober struct {
	every time.Duration
	next  func() *shard.Probe
}

// SetProbe makes each poll of the named shard's primary carry the probe that next returns, unless that is nil. next
// must not block. A probe that fails does not fail the poll. Unless every is 0, polls come at least that often, however
// long ViewTTL is. It may be called for a shard that is yet to be applied.
func (f *Fleet) SetProbe(name string, every time.Duration, next func() *shard.Probe) {
	f.mu.Lock()
	before := f.wordLocked(name).prober.Swap(&prober{every, next})
	f.mu.Unlock()
	if before == nil || before.every != every {
		f.Poke(name)
	}
}

// prober returns that of the pool's shard; nil if it has none, and for a replica.
func (p *pool) prober() *prober {
	if p.standby != nil {
		return nil
	}
	return p.word.prober.Load()
}

// nextProbe returns the probe to ask now, or nil.
func (q *poller) nextProbe() *shard.Probe {
	if prober := q.pool.prober(); prober != nil {
		return prober.next()
	}
	return nil
}

// withProbe runs a poll with the expression of the shard's probe and its arguments. If the server refuses that, as
// before an upgrade of the schema, it runs the poll again without.
func (q *poller) withProbe(conn *pgx.Conn, poll func(probe string, args []any) (value string, err error)) error {
	if probe := q.nextProbe(); probe != nil && !time.Now().Before(q.probeAfter) {
		args := each.Map(probe.Args, func(arg string) any { return arg })
		value, err := poll(probe.SQL, args)
		if err == nil {
			probe.Answer(value, nil)
		}
		if code(err) == "" || conn.IsClosed() {
			return err
		}
		probe.Answer("", err)
		q.probeAfter = time.Now().Add(probePause)
	}
	_, err := poll("null", nil)
	return err
}

// failProbe tells the prober why a poll has failed. Waiting for a connection slot says nothing about the shard.
func (q *poller) failProbe(err error) {
	if err == nil || pgpool.IsNoSlot(err) {
		return
	}
	if probe := q.nextProbe(); probe != nil {
		probe.Answer("", err)
	}
}

// span is the time within which two polls are due.
func (q *poller) span() time.Duration {
	if prober := q.pool.prober(); prober != nil && prober.every > 0 {
		return min(q.pool.cfg.ViewTTL, 2*prober.every)
	}
	return q.pool.cfg.ViewTTL
}
