package pgpool

import (
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// restAfter is how long a pool must have had no caller to keep only one session, which the Monitor then shares.
	restAfter = 5 * time.Second
	// While sidecars take turns, a pool closes its sessions beyond keptSlots once none has been in use for poolLinger.
	// Its Monitor then opens one for a probe only every restingProbe.
	poolLinger   = 150 * time.Millisecond
	restingProbe = 4 * time.Second
)

// rest notes when a pool last had a caller. The Monitor and Background work do not count: they never pause.
type rest struct {
	created time.Time
	last    atomic.Int64 // as a duration since created, which keeps the monotonic clock
	linger  *time.Timer  // runs closeUnused
}

func (r *rest) used(now time.Time) { r.last.Store(int64(now.Sub(r.created))) }

// atRest reports whether no caller has arrived for restAfter, and none holds a session.
func (p *Pool) atRest() bool {
	now := time.Now()
	return now.Sub(p.rest.created)-time.Duration(p.rest.last.Load()) >= restAfter && p.admission.stats(now).InUse == 0
}

func (p *Pool) closeUnused() {
	if p.TakesTurns() && p.admission.stats(time.Now()).InUse == 0 {
		kept := p.keptSlots()
		p.closeIdle(func(conn *pgx.Conn) bool { return linkOf(conn.PgConn()).slot > kept })
	}
}

// MaySkip reports whether the Monitor should leave out a probe that is due, because sidecars take turns and it would
// have to open a session for it. last is when the server last answered one.
func (m *Monitor) MaySkip(last time.Time) bool {
	return m.pool.TakesTurns() && m.pool.Held() == 0 && time.Since(last) < restingProbe
}
