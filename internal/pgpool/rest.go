package pgpool

import (
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
)

const (
	// restAfter is how long a pool must have had no caller to keep only one session, which the Monitor then shares.
	// That one goes too when it has been idle for as long, which it is only while the Monitor rests.
	restAfter = 5 * time.Second
	// While sidecars take turns, a pool closes its sessions beyond keptSlots once none has been in use for poolLinger.
	// Its Monitor then opens one for a probe only every restingProbe.
	poolLinger   = 150 * time.Millisecond
	restingProbe = 4 * time.Second
	// followerProbes is how many such probes the idle followers make in a second, all together, while no answers are
	// relayed. Their logins could otherwise keep the server too busy for the pollers.
	followerProbes = 10
)

// rest notes when a pool last had a caller. The Monitor and Background work do not count: they never pause.
type rest struct {
	created time.Time
	last    atomic.Int64 // as a duration since created, which keeps the monotonic clock
	idle    atomic.Int64 // likewise, when any session was last released
	linger  *time.Timer  // runs closeUnused

	relayed atomic.Bool // the Monitor rests
	relays  atomic.Bool // see Monitor.SetRelays
}

func (r *rest) used(now time.Time) { r.last.Store(int64(now.Sub(r.created))) }

func (r *rest) released(now time.Time) { r.idle.Store(int64(now.Sub(r.created))) }

func (r *rest) idleFor(now time.Time) time.Duration {
	return now.Sub(r.created) - time.Duration(r.idle.Load())
}

// atRest reports whether no caller has arrived for restAfter, and none holds a session.
func (p *Pool) atRest() bool {
	now := time.Now()
	return now.Sub(p.rest.created)-time.Duration(p.rest.last.Load()) >= restAfter && p.admission.stats(now).InUse == 0
}

func (p *Pool) closeUnused() {
	if !p.TakesTurns() || p.admission.stats(time.Now()).InUse > 0 {
		return
	}
	if p.probesForOthers() {
		p.closeIdleButOne()
		return
	}
	kept := p.keptSlots()
	p.closeIdle(func(conn *pgx.Conn) bool { return linkOf(conn.PgConn()).slot > kept })
}

func (p *Pool) closeIdleButOne() {
	seen := 0
	p.closeIdle(func(*pgx.Conn) bool {
		seen++
		return seen > 1
	})
}

// SetRelays says whether other sidecars rest on this Monitor's probes.
func (m *Monitor) SetRelays(on bool) { m.pool.rest.relays.Store(on) }

// probesForOthers reports whether the Monitor keeps its pace and its session while sidecars take turns. It does not
// where the pollers would take most of the slots.
func (p *Pool) probesForOthers() bool { return p.rest.relays.Load() && p.poolSlots() >= 2*wait.Pollers }

// MaySkip reports whether the Monitor should leave out a probe that is due, because sidecars take turns and it would
// have to open a session for it. last is when the server last answered one. awaitsRelay says that relayed answers
// have stopped.
func (m *Monitor) MaySkip(last time.Time, awaitsRelay bool) bool {
	p, pause := m.pool, restingProbe
	if awaitsRelay && p.atRest() && !p.clients.interest().active {
		pause = max(pause, time.Duration(p.fleet().Sidecars)*time.Second/followerProbes)
	}
	return p.TakesTurns() && !p.probesForOthers() && p.Held() == 0 && time.Since(last) < pause
}

// Rest stands in for a round of the Monitor, given what another sidecar's probe has found. It reports false if the pool
// needs a probe of its own. waitingUpstream is as for SampleActivity.
func (m *Monitor) Rest(s Signals, waitingUpstream int) bool {
	p := m.pool
	if m.needsOwnProbe(s, waitingUpstream) {
		return false
	}
	p.rest.relayed.Store(true)
	m.Release()
	p.stopGivingWay()
	m.Maintain()
	if p.Held() > 0 && p.atRest() && p.rest.idleFor(time.Now()) >= restAfter {
		p.closeIdle(func(*pgx.Conn) bool { return true })
	}
	return true
}

// needsOwnProbe reports whether there is upkeep that takes a session. A sidecar with client sessions probes in any
// case, since that shows the others that it is not frozen (reaper.go).
func (m *Monitor) needsOwnProbe(s Signals, waitingUpstream int) bool {
	p := m.pool
	hasClients := p.clients.interest().active || len(p.clients.lingering()) > 0
	reaps := p.fleet().Reaper || len(p.stranded.load()) > 0
	mayHaveToYield := (s.Starving || s.Demand) && p.Held() > 0
	return hasClients || reaps || mayHaveToYield || p.inTrouble(waitingUpstream, time.Now())
}
