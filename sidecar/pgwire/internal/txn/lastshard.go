package txn

import (
	"errors"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/topology"
)

// This file spares the home shard the work that any shard with rows can do: reading reference tables, and parsing. That
// goes to the nearby shard, which is the transaction's, or else the client's last. So it spreads as the keys do.
//
// A write of a reference table is acknowledged only after every copy has committed it. Until then a copy may lag, and a
// transaction that has got a lock waits for it, as for the rows of a sharded table (visibility.go).

// nearbyChoice is what a batch has done with the client's last shard.
type nearbyChoice struct {
	shard       string // where it has asked for a session that the home shard could have given; empty: nowhere
	unreachable bool   // it has got none
	avoided     bool   // it is being repeated without that shard
}

// nearbyShard returns a shard that may take the home shard's place, or "".
func (tx *Transaction) nearbyShard() string {
	c, t, name := tx.c, tx.m.topology(), tx.c.lastShard
	if tx.current != nil {
		name = tx.current.Shard()
	}
	if name == "" || name == t.Home() || c.batch.outage.nearby.avoided {
		return ""
	}
	// A session on the home shard may have temporary tables or own writes. A listener is notified by that shard's commit.
	usesHome := onShard(c.held, t.Home()) != nil || c.listening.Needs(t.Home())
	// A transaction's snapshot may be older than the shard's copies.
	if usesHome || tx.namesAreUnsure() || tx.aboveReadCommitted() || tx.standingOverride().Shard != "" {
		return ""
	}
	if !exec.OwnsRows(t, name) || tx.m.deps.Shards.Down(name) != nil {
		return ""
	}
	return name
}

// attachNearby is Attach for the shard that nearbyShard has just returned.
func (tx *Transaction) attachNearby() (*Session, error) {
	if tx.current != nil {
		return tx.Attach(tx.current.Shard())
	}
	s, err := tx.Attach(tx.c.lastShard)
	tx.standsIn = err == nil
	tx.c.batch.outage.nearby = nearbyChoice{shard: tx.c.lastShard, unreachable: err != nil}
	return s, err
}

// avoidNearby reports whether err shows that the client's last shard has failed a batch which did not need it.
func (b *Batch) avoidNearby(err error) bool {
	choice := &b.outage.nearby
	if choice.shard == "" || choice.avoided || errors.Is(err, shard.ErrOutcomeUnknown) {
		return false
	}
	if b.c.tx != nil && b.c.tx.effects.Has(pinning) {
		return false
	}
	down, lost := errors.AsType[*shard.DownError](err)
	switch {
	case choice.unreachable:
		choice.avoided = lost || errors.Is(err, shard.ErrOverloaded)
	case lost && down.Shard == choice.shard: // if only the session has ended, an operator may have stopped its statement
		choice.avoided = errors.Is(err, sqlpool.ErrSilent) || b.c.m.deps.Shards.Down(choice.shard) != nil
	}
	return choice.avoided
}

// parsesNearby reports whether the nearby shard can parse and describe a statement.
func (r *Router) parsesNearby(st *exec.Statement) bool {
	c := r.c
	if c.tx.standingOverride().Key != nil || c.tx.nearbyShard() == "" {
		return false
	}
	schema := c.m.Schemas.Current(c.m.topology())
	return schema != nil && st.Plan.ParsesAnywhere(schema, &c.dialect.Session)
}

// attachCopy attaches the transaction to the nearby shard, if the last located statement may read the copies of
// reference tables there. Otherwise it returns no session.
func (r *Router) attachCopy(st *exec.Statement) (*Session, error) {
	tx := r.c.tx
	t := r.c.m.topology()
	// A cached result must be of the original: it would outlast the lag of a copy, or the repair of one.
	if !st.Is(plan.Query) || !r.route.ReadsCopies() || r.c.batch.Out.Captures() {
		return nil, nil
	}
	name := tx.nearbyShard()
	if name == "" || !r.trustsCopies(t, name) {
		return nil, nil
	}
	s, err := tx.attachNearby()
	if err != nil {
		return nil, err
	}
	if tx.visibility.inBatch || !r.c.batch.checked.IsZero() { // an earlier statement of a pipeline may take long
		if err := s.Await(); err != nil {
			return nil, err
		}
	}
	if !r.trustsCopies(t, name) { // after those waits
		return nil, nil
	}
	return s, nil
}

// ExplainCopy follows Locate. It returns the placement that attachCopy would give the statement now.
func (r *Router) ExplainCopy(p exec.Placement) exec.Placement {
	if p.Check != exec.CheckHome || !r.route.ReadsCopies() {
		return p
	}
	if name := r.c.tx.nearbyShard(); name != "" && r.trustsCopies(r.c.m.topology(), name) {
		p.Shard = name
		p.Reason = "the client's last shard has copies of the reference tables"
	}
	return p
}

// trustsCopies reports whether a shard's copies can be read now, by a statement that was routed under t.
//
// The copies of a detached table are deleted once every confirmation of the home shard's earlier views has expired. So
// a read needs that confirmation, whichever shard it goes to.
func (r *Router) trustsCopies(t *topology.Topology, name string) bool {
	m := r.c.m
	confirms := func(name string) bool {
		view, asked := m.deps.Shards.Confirmation(name).View()
		return view.Epoch <= t.Epoch && m.now().Sub(asked) <= m.cfg.ViewTTL
	}
	isRepaired := func(table topology.Table) bool { return table.MayHaveCopies() && table.Step != "" }
	return t == m.topology() && confirms(t.Home()) && confirms(name) &&
		!slices.ContainsFunc(t.Tables(), isRepaired) && !m.deps.Shards.InDoubt(name)
}
