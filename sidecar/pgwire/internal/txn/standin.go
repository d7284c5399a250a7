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

// What needs no particular shard goes to the home shard, whose OIDs, clock and defaults clients know. While that is
// down, another shard stands in for it (promise P11), but only where it gives the same answer (P10).

// outage is what a batch has learnt of the home shard, which may be ahead of the sidecar's probes.
type outage struct {
	avoidable   bool // the batch has chosen the home shard for something that another shard could do
	unreachable bool // no session could be opened there
	avoided     bool // the batch is being repeated without it

	nearby nearbyChoice
}

// defaultShard returns the shard for what any can do. That is the home shard, unless it is down and another is not.
func (c *Client) defaultShard() string {
	t := c.m.topology()
	shards := c.m.deps.Shards
	known := &c.batch.outage
	home := t.Home()
	if len(t.Shards) == 1 || onShard(c.held, home) != nil || c.listening.Needs(home) { // it may have state there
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

// noteRefusal follows a wait for a session that has failed. A shard that is only busy has answered the polls meanwhile.
func (c *Client) noteRefusal(name string, err error) {
	if name != c.m.topology().Home() {
		return
	}
	_, asked := c.m.deps.Shards.Confirmation(name).View()
	silent := errors.Is(err, shard.ErrOverloaded) && c.m.now().Sub(c.WaitingSince) > c.m.cfg.ViewTTL &&
		c.m.now().Sub(asked) > 2*c.m.cfg.ViewTTL
	c.batch.outage.unreachable = silent || sqlerr.IsOutage(err)
}

// avoidOutage reports whether err shows an outage that the batch can avoid at its next attempt.
func (b *Batch) avoidOutage(err error) bool { return b.avoidNearby(err) || b.avoidHome(err) }

// avoidHome reports whether err shows an outage of the home shard that the batch can avoid at its next attempt.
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
	case lost && down.Shard == home: // if only the session has ended, an operator may have stopped its statement
		o.avoided = errors.Is(err, sqlpool.ErrSilent) || m.deps.Shards.Down(home) != nil
	}
	return o.avoided
}

// attachDefault is Attach for the default shard.
func (tx *Transaction) attachDefault() (*Session, error) {
	shard := tx.c.defaultShard()
	s, err := tx.Attach(shard)
	tx.standsIn = err == nil && shard != tx.m.topology().Home()
	return s, err
}

// attachUnplaced attaches the transaction for a statement that the last Locate has given no shard.
func (r *Router) attachUnplaced(st *exec.Statement) (*Session, error) {
	tx := r.c.tx
	route := &r.route
	home := r.c.m.topology().Home()
	chosen := tx.current != nil && !tx.standsIn // by the client's earlier statements
	switch {
	case tx.Other(home) != nil:
		return tx.Attach(home) // whose OIDs and clock the client has seen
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

// attachForHome attaches the transaction for a statement that the last Locate has placed on the home shard alone. It
// returns the placement in the session.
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

// attachHome adds to the error of an outage why no other shard would do.
func (r *Router) attachHome(why string) (*Session, error) {
	t := r.c.m.topology()
	s, err := r.c.tx.Attach(t.Home())
	if down, ok := errors.AsType[*shard.DownError](err); ok && down.Shard == t.Home() && len(t.Shards) > 1 {
		err = needsHome(why, err)
	}
	return s, err
}

// errHomeDown is the error of attachHome, for a caller that knows of the outage.
func (r *Router) errHomeDown(why string) error {
	home := r.c.m.topology().Home()
	return needsHome(why, cmp.Or[error](r.c.m.deps.Shards.Down(home), &shard.DownError{Shard: home}))
}

func needsHome(why string, down error) error {
	return fmt.Errorf("the statement needs the home shard (%s): %w", why, down)
}

// homeIdentifiers returns those of the last schema, unless that was read from another shard.
func (m *Manager) homeIdentifiers() *pgcatalog.Identifiers {
	t := m.topology()
	schema := m.Schemas.Current(t)
	if schema == nil || schema.Identifiers() == nil || schema.Identifiers().Shard != t.Home() {
		return nil
	}
	return schema.Identifiers()
}

var databaseStatement = wire.Own("select pg_catalog.convert_to(pg_catalog.current_database(), 'UTF8')")

// checkDatabase fails if a statement would give the name of a stand-in's database, and the home shard's is another.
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

// WithHomeRows follows Choose. It returns st, unless that looks up types and s stands in for the home shard.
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
