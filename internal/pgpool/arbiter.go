package pgpool

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// auditEvery is how often a sidecar checks that its client sessions still have their locks.
const auditEvery = 2 * time.Second

// ServerSQL is an expression that identifies a database of one running server. Every role may evaluate it.
const ServerSQL = `extract(epoch from pg_catalog.pg_postmaster_start_time())::text || '/' ||
(select oid from pg_catalog.pg_database where datname = pg_catalog.current_database())::text`

// relocateSQL exchanges slot $2 for a free one of the first $3, and returns the session's slot.
const relocateSQL = `select coalesce((select case when pg_advisory_unlock($1::int, $2::int) is not null then n end
from (select n from generate_series(1, $3::int) n where pg_try_advisory_lock($1::int, n) limit 1) free), $2::int)`

// unmarkedSQL returns those of the marks $1 that no session holds.
var unmarkedSQL = fmt.Sprintf(`select array(select k from pg_catalog.unnest($1::int[]) k
where pg_catalog.pg_try_advisory_xact_lock(%d, k))`, LockOwner)

// Signals are what a probe has found by NoneStarvingSQL and Monitor.NoDemandSQL.
type Signals struct {
	Starving bool // a pool without any session waits for a slot
	Demand   bool // a client session may wait for one
}

// NoDemandSQL returns a boolean expression for the next probe, which is false while a client session waits for a slot.
// A sidecar that holds no slot leaves the flag alone: a thousand probes would keep the waiter from taking it.
func (m *Monitor) NoDemandSQL() string {
	if p := m.pool; p.slots.behindPooler.Load() && !p.clients.interest().active {
		return "true"
	}
	return noDemandSQL
}

// Arbitrate acts on a probe for the sake of SQL clients, those of other sidecars too. conn must be the session that has
// just answered it as the right database. What Arbitrate sends does not grow with the number of sidecars, and is
// nothing as long as the cluster has no SQL port.
func (m *Monitor) Arbitrate(ctx context.Context, conn *pgx.Conn, s Signals) (err error) {
	p, own := m.pool, m.pool.clients.interest()
	var server string
	var found demand
	defer func() { p.clients.probed(server, found) }()
	if own.active || own.used && !Shared(conn) {
		if server, err = identify(ctx, conn); err != nil {
			return err
		}
	}
	if s.Demand || own.denied {
		if found, err = p.readDemand(ctx, conn, p.clients.division().fair()); err != nil {
			found = demand{}
			return err
		}
	}
	if err := p.giveWay(ctx, conn, found); err != nil {
		return err
	}
	if s.Starving && !found.unmet {
		found = demand{unmet: true, level: p.slots.count()} // so only spare sessions are given up
	}
	if s.Starving {
		p.clients.leaveReservedSlots()
	}
	mayHoldSlots := own.active || len(p.clients.lingering()) > 0
	if mayHoldSlots && time.Since(m.auditedAt) >= auditEvery {
		m.auditedAt = time.Now()
		if err := p.clients.audit(ctx, conn); err != nil {
			return err
		}
	}
	// Gossip may never have shown the sidecar that holds the slots, or may forget it before they are free.
	reaps := p.fleet().Reaper || own.denied || len(p.stranded.load()) > 0
	if reaps && !Shared(conn) {
		m.reaper.round(ctx, p, conn)
	}
	othersMayLackPools := Shared(conn) || s.Starving || p.TakesTurns()
	if (own.denied || m.orphans.watching()) && !othersMayLackPools {
		m.orphans.round(ctx, p, conn)
	}
	return nil
}

// giveWay moves the pool out of the way of a waiting client session, a step at each probe. The pools end up with equal
// parts of the reserved slots, and grow again once no client session has had to wait for contentionMemory.
func (p *Pool) giveWay(ctx context.Context, conn *pgx.Conn, found demand) error {
	if !found.unmet {
		p.stopGivingWay()
		return nil
	}
	p.slots.vacateAbove.Store(0)
	if p.contention.note(time.Now()); Shared(conn) {
		return nil
	}
	reserved, held := p.reservedSlots(), p.Held()
	p.leaveToClients(max(held-max(found.level, 1), reserved/max(p.fleet().Sidecars, 1), 1))
	if err := relocate(ctx, conn, reserved); err != nil {
		return err
	}
	// A pool's only session stays until another pool has left it a reserved slot, unless there are too few of those.
	if min(held, p.Limit()) > 1 || p.TakesTurns() {
		p.slots.vacateAbove.Store(int32(reserved))
		p.closeIdle(p.slots.unwanted)
	}
	return nil
}

// stopGivingWay follows a probe that has found no client session waiting.
func (p *Pool) stopGivingWay() {
	p.slots.vacateAbove.Store(0)
	if !p.contention.recent() {
		p.leaveToClients(0)
	}
}

// leaveReservedSlots retires the client sessions whose slots have become reserved since they were opened. Their clients
// keep them for as long as they need, and the pools take turns meanwhile.
func (c *Clients) leaveReservedSlots() {
	for _, s := range c.registered() {
		if s.Slot <= c.pool.reservedSlots() {
			c.retire(s)
		}
	}
}

// audit retires the sessions that have lost their slots. A function or a trigger may have released all of their locks.
// Another sidecar may have the slot by now, so audit looks for the mark, which has gone with it.
func (c *Clients) audit(ctx context.Context, conn *pgx.Conn) error {
	sessions := c.registered()
	if len(sessions) == 0 {
		return nil
	}
	var marks, missing []int
	for _, s := range sessions {
		marks = append(marks, s.Owner)
	}
	if err := conn.QueryRow(ctx, unmarkedSQL, marks).Scan(&missing); err != nil {
		return err
	}
	for _, s := range sessions {
		if slices.Contains(missing, s.Owner) {
			c.retire(s)
		}
	}
	return c.endLingering(ctx, conn)
}

// relocate moves conn's session to a reserved slot, if it has a client slot and a reserved one is free.
func relocate(ctx context.Context, conn *pgx.Conn, reserved int) error {
	l := linkOf(conn.PgConn())
	if l.slot <= reserved {
		return nil
	}
	err := conn.QueryRow(ctx, relocateSQL, int32(LockSlot), l.slot, reserved).Scan(&l.slot)
	if err != nil {
		_ = conn.Close(ctx) // it is unknown which slot the session holds
	}
	return err
}

// identify returns the value of ServerSQL. It asks once per connection, unless a pooler may change the server.
func identify(ctx context.Context, conn *pgx.Conn) (string, error) {
	l := linkOf(conn.PgConn())
	if l.server != "" && !Shared(conn) {
		return l.server, nil
	}
	err := conn.QueryRow(ctx, "select "+ServerSQL, pgx.QueryExecModeExec).Scan(&l.server)
	return l.server, err
}
