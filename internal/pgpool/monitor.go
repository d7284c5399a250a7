package pgpool

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Monitor gives sessions to the one goroutine that probes a pool's server periodically, and lets that goroutine drive
// the pool's upkeep. If the limit allows, it keeps a reserved session between probes, which needs no permit. Otherwise
// it borrows one from the callers. A round goes like this:
//
//  1. Unless MaySkip, MustShare says whether the probe may keep a session.
//  2. The probe runs on Conn, after Reserve if that is nil, or on a session from Borrow. It includes NoneStarvingSQL
//     and, on a server that takes SQL clients, NoDemandSQL.
//  3. Arbitrate, on such a server and the same session.
//  4. Yield, if a sidecar is starving.
//  5. Maintain.
//
// A sidecar that learns the outcome of another one's probe calls Rest in place of a round. It then holds no session
// while it has no callers.
//
// Behind a transaction pooler a probe is one statement for the server too: it runs without the pool's settings. So it
// must name tables with their schema, depend on no format, and end with its context.
//
// A pool has at most one Monitor at a time. It is not safe for concurrent use.
type Monitor struct {
	pool *Pool
	conn *pgxpool.Conn // the reserved session, or nil

	auditedAt time.Time
	reaper    reaper
	orphans   orphanReaper
	warned    bool // of the present shortfall
}

// NewMonitor returns the Monitor of p. Its Release must be called before p is closed.
func NewMonitor(p *Pool) *Monitor { return &Monitor{pool: p} }

// MustShare reports whether the pool may have, has got, or at rest needs only one session. The Monitor then must not
// keep it from the callers, so MustShare releases the reserved session.
func (m *Monitor) MustShare() bool {
	p := m.pool
	p.rest.relayed.Store(false)
	share := p.Limit() < 2 || p.limiter.deniedRecently() && p.Held() < 2 || p.atRest() || p.TakesTurns()
	if share {
		m.Release()
		p.raiseCeiling()
	}
	return share
}

// Conn returns the reserved session's connection, or nil if there is none.
func (m *Monitor) Conn() *pgx.Conn {
	if m.conn == nil {
		return nil
	}
	return m.conn.Conn()
}

// Reserve takes a session for the Monitor, which must have none. If the pool has no session at all, it waits up to
// StarvingWait for a slot, and signals to the other sidecars that they should yield one.
func (m *Monitor) Reserve(ctx context.Context) error {
	conn, err := m.pool.db.Acquire(withSlotWait(ctx))
	if err != nil {
		if IsNoSlot(err) {
			m.pool.lowerCeiling()
		}
		return err
	}
	m.conn = conn
	omitPrelude(conn.Conn(), true)
	m.pool.reserved.Store(true)
	return nil
}

// Release returns the reserved session to the pool, if there is one.
func (m *Monitor) Release() {
	if m.conn != nil {
		m.pool.reserved.Store(false)
		m.pool.putBack(m.conn, false)
		m.conn = nil
	}
}

// Borrow takes one of the callers' sessions, ahead of all that wait. Unlike Pool.Acquire it tries only once, ends with
// ctx at any stage, and returns the errors of pgx as they are.
func (m *Monitor) Borrow(ctx context.Context) (*Session, error) {
	p := m.pool
	if err := p.admission.enter(ctx, Control); err != nil {
		return nil, err
	}
	started := time.Now()
	conn, err := p.take(ctx, Control)
	if err != nil {
		return nil, err
	}
	omitPrelude(conn.Conn(), true)
	return &Session{pool: p, conn: conn, started: started}, nil
}

// Yield closes a session for a starving sidecar, if it is this sidecar's turn. The reserved session goes last.
func (m *Monitor) Yield() {
	p := m.pool
	held := p.Held()
	switch {
	case !shouldYield(held, p.limiter.effectiveShare(), p.slots.count(), p.slots.heldFor(), rand.Float64()):
	case held == 1 && m.conn != nil:
		discard(m.conn)
		m.Release()
	default:
		p.limiter.resizing.Lock()
		defer p.limiter.resizing.Unlock()
		p.closeSessions(1)
	}
}

// Maintain brings the pool's size in line with its limit, its use, and the sessions that the probe has gained.
func (m *Monitor) Maintain() {
	p := m.pool
	if m.conn != nil && (p.slots.abolished(m.conn.Conn()) || p.slots.inTheWay(m.conn.Conn())) {
		m.Release()
	}
	p.raiseCeiling()
	p.trim()
	if m.conn == nil && p.Held() > 1 && p.atRest() {
		p.closeIdleButOne()
	}
	m.warnOfShortfall()
}

// warnOfShortfall logs when sidecars begin to outnumber the slots.
func (m *Monitor) warnOfShortfall() {
	warning := m.pool.Shortage().String()
	if warning != "" && !m.warned {
		m.pool.cfg.Log.Warn(warning, "shard", m.pool.cfg.Name)
	}
	m.warned = warning != ""
}
