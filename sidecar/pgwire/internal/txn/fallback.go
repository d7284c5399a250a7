package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// A statement that needs no particular shard goes to the home shard, whose OIDs, clock and defaults the clients know.
// While the home shard is down, a fallback shard takes its place (promise P11), but only where that gives the same
// answer (P10).

// outage is what a batch has learnt about shards that it cannot reach, mainly the home shard. It may know of an outage
// before the sidecar's probes do.
type outage struct {
	// avoidable is true if the batch has chosen the home shard for something that another shard could do.
	avoidable bool
	// unreachable is true if the batch's last failed wait for a session on the home shard has failed because that is
	// down or silent.
	unreachable bool
	// avoided is true once the batch has met an outage of the home shard, so that a retry uses another shard for the
	// work that any shard can do.
	avoided bool

	// nearby records whether the batch has used the shard of the client's last statement in place of the home shard,
	// and whether that has failed.
	nearby nearbyChoice
}

// defaultShard returns the shard for work that any shard can do. That is the home shard, unless it is down or has
// failed this batch, and another shard can take its place. A client that has a session or channels on the home shard
// stays there. If it chooses the home shard where another might do, it notes that in the batch (outage.avoidable).
func (c *Client) defaultShard() string {
	t := c.m.topology()
	shards := c.m.deps.Shards
	known := &c.batch.outage
	home := t.Home()
	// A client with a session or with channels on the home shard may have state there, and so stays.
	if len(t.Shards) == 1 || onShard(c.held, home) != nil || c.listening.NeedsTakeOver(home) {
		return home
	}
	if !known.avoided && shards.Down(home) == nil {
		known.avoidable = true
		return home
	}
	// A shard that has rows has the roles, the definitions and the reference tables too.
	up := slices.DeleteFunc(exec.ShardsWith(t, nil), func(name string) bool {
		return name == home || shards.Down(name) != nil
	})
	if len(up) == 0 {
		return home
	}
	return up[int(c.ID)%len(up)]
}

// noteAcquireError records in the batch whether err, which has ended the wait for a session on the named shard, shows
// that the home shard is unreachable. A long wait that timed out counts only if the shard has not answered the
// sidecar's regular polls either, since it may otherwise just be busy.
func (c *Client) noteAcquireError(name string, err error) {
	if name != c.m.topology().Home() {
		return
	}
	_, asked := c.m.deps.Shards.Confirmation(name).View()
	silent := errors.Is(err, shard.ErrOverloaded) && c.m.now().Sub(c.WaitingSince) > c.m.cfg.ViewTTL &&
		c.m.now().Sub(asked) > 2*c.m.cfg.ViewTTL
	c.batch.outage.unreachable = silent || sqlerr.IsOutage(err)
}

// avoidOutage reports whether err shows an outage that the batch can avoid by another shard. If so, it has the next
// attempt avoid the failed shard.
func (b *Batch) avoidOutage(err error) bool { return b.avoidNearby(err) || b.avoidHome(err) }

// avoidHome reports whether err shows an outage of the home shard that the batch can avoid. If so, it has the next
// attempt use another shard in its place.
func (b *Batch) avoidHome(err error) bool {
	o := &b.outage
	m := b.c.m
	if err == nil || o.avoided || !o.avoidable || errors.Is(err, shard.ErrOutcomeUnknown) ||
		b.c.tx != nil && b.c.tx.effects.Has(pinning) {
		return false
	}
	down, lost := errors.AsType[*shard.DownError](err)
	switch home := m.topology().Home(); {
	case o.unreachable:
		o.avoided = lost || errors.Is(err, shard.ErrOverloaded)
	case lost && down.Shard == home:
		// If only the session has ended, an operator may have stopped its statement, which must not run again.
		o.avoided = errors.Is(err, sqlpool.ErrSilent) || m.deps.Shards.Down(home) != nil
	}
	return o.avoided
}

// attachDefault returns the transaction's session on the home shard, or on another shard while that is down, and makes
// it the current one. It takes a session if there is none.
func (tx *Transaction) attachDefault() (*Session, error) {
	shard := tx.c.defaultShard()
	s, err := tx.Attach(shard)
	tx.onFallback = err == nil && shard != tx.m.topology().Home()
	return s, err
}

// attachUnplaced returns the session for st, the statement routed last, which needs no particular shard, and makes it
// the current one. It prefers a session that the transaction has on the home shard, and then the current one unless st
// reads system catalogs. It replaces a home shard that is down only if another shard gives the same answer.
func (r *Router) attachUnplaced(st *exec.Statement) (*Session, error) {
	tx := r.c.tx
	route := &r.route
	home := r.c.m.topology().Home()
	chosen := tx.current != nil && !tx.onFallback // The client's earlier statements have chosen the shard.
	switch {
	case tx.Other(home) != nil:
		return tx.Attach(home) // The client has seen the OIDs and the clock of that session.
	case chosen && !route.Catalog:
		return tx.AttachAnywhere()
	case route.Portability < plan.WithHomeRows:
		return r.attachHome("another server would give another answer")
	case r.c.defaultShard() == home:
		return tx.Attach(home)
	}
	s, err := tx.AttachAnywhere()
	if err == nil {
		err = r.checkDatabase(s, st)
	}
	return s, err
}

// attachForHome chooses the current session for st, the statement routed last, which p sends to the home shard alone.
// Another shard may serve instead if it has copies of the tables, or while the home shard is down. It returns the
// session, and p with the shard of that session.
func (r *Router) attachForHome(st *exec.Statement, p exec.Placement) (*Session, exec.Placement, error) {
	tx := r.c.tx
	t := r.c.m.topology()
	if s, err := r.attachCopy(st); s != nil {
		p.Shard = s.Shard()
		return s, p, nil
	} else if err != nil {
		return nil, p, err
	}
	if r.route.Portability != plan.Portable || len(r.route.Policies) > 0 || r.c.defaultShard() == t.Home() {
		s, err := r.attachHome(r.route.Reason)
		return s, p, err
	}
	var s *Session
	var err error
	if tx.current != nil && exec.OwnsRows(t, tx.current.Shard()) {
		s, err = tx.AttachAnywhere()
	} else {
		s, err = tx.attachDefault()
	}
	if err != nil {
		return nil, p, err
	}
	if p.Shard = s.Shard(); r.behind(p.Shard) {
		return nil, p, sqlerr.Conflict(p.Shard, "the sidecar has not learnt the topology that the shard is at")
	}
	return s, p, r.checkDatabase(s, st)
}

// attachHome returns the transaction's session on the home shard, and makes it the current one. If that shard is down,
// the error includes why, the reason that no other shard would do.
func (r *Router) attachHome(why string) (*Session, error) {
	t := r.c.m.topology()
	s, err := r.c.tx.Attach(t.Home())
	if down, ok := errors.AsType[*shard.DownError](err); ok && down.Shard == t.Home() && len(t.Shards) > 1 {
		err = needsHome(why, err)
	}
	return s, err
}

// errHomeDown returns the error for a statement that needs the home shard while that is known to be down. why is the
// reason that no other shard would do.
func (r *Router) errHomeDown(why string) error {
	home := r.c.m.topology().Home()
	return needsHome(why, cmp.Or[error](r.c.m.deps.Shards.Down(home), &shard.DownError{Shard: home}))
}

// needsHome wraps down, the error of the home shard's outage, with the reason why the statement needs that shard.
func needsHome(why string, down error) error {
	return fmt.Errorf("the statement needs the home shard (%s): %w", why, down)
}

// homeIdentifiers returns the home shard's database name and type OIDs, from the current schema. It returns nil if
// there is no schema, or if that was read from another shard.
func (m *Manager) homeIdentifiers() *pgcatalog.Identifiers {
	t := m.topology()
	schema := m.Schemas.Current(t)
	if schema == nil || schema.Identifiers() == nil || schema.Identifiers().Shard != t.Home() {
		return nil
	}
	return schema.Identifiers()
}

// databaseStatement returns the name of the session's database.
var databaseStatement = wire.Own("select pg_catalog.convert_to(pg_catalog.current_database(), 'UTF8')")

// checkDatabase fails if st asks for the name of the database, and the shard of s, which serves while the home shard is
// down, would give another name.
func (r *Router) checkDatabase(s *Session, st *exec.Statement) error {
	if !st.Plan.NamesDatabase() {
		return nil
	}
	s.Run(databaseStatement, wire.BinaryArguments(), backend.Collect)
	if err := s.Await(); err != nil {
		return err
	}
	if name, home := s.TakeLastRow()[0], r.c.m.homeIdentifiers(); home == nil || home.Database != string(name) {
		return r.errHomeDown("it asks for the name of the database")
	}
	return nil
}

// WithHomeRows rewrites a statement that looks up types in the system catalogs, if s is on a shard that serves while
// the home shard is down. The new statement reads the home shard's rows, as the sidecar has saved them, so the client
// gets the OIDs that it knows. Any other statement is returned as it is. Call it after Choose.
func (r *Router) WithHomeRows(s *Session, st *exec.Statement, p exec.Placement) (*exec.Statement, error) {
	c := r.c
	if r.route.Portability != plan.WithHomeRows || p.Shard != "" || s.Shard() == c.m.topology().Home() {
		return st, nil
	}
	home := c.m.homeIdentifiers()
	if home == nil {
		return nil, r.errHomeDown("this sidecar has not seen the OIDs of its types")
	}
	var sql string
	err := errors.New("standard_conforming_strings is off")
	if !c.dialect.Backslashes {
		c.task.Offload(func(context.Context) {
			sql, err = plan.ReplaceTypeCatalogs(string(st.Scanned.Text), home.Rows)
		})
	}
	if err != nil {
		return nil, r.errHomeDown("it reads system catalogs, and " + err.Error())
	}
	c.batch.Rewritten = true
	return &exec.Statement{
		Statement: wire.Statement{SQL: []byte(sql), Types: st.Types}, Scanned: st.Scanned.Clone(), Plan: st.Plan,
	}, nil
}
