package txn

import (
	"errors"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/topology"
)

// This file spares the home shard the work that any shard with rows can do: reading reference tables, and parsing. That
// work goes to the nearby shard, which is that of the transaction's current session, or else Client.lastShard. The work
// is thus spread over the shards as the shard keys are.
//
// A write of a reference table is acknowledged only after every copy has committed it. Until then a copy may lag, and a
// transaction that has got a lock waits for the copy, as it does for the rows of a sharded table (visibility.go).

// nearbyChoice records a batch's use of the client's last shard in place of the home shard, so that a retry can avoid
// that shard if it fails.
type nearbyChoice struct {
	// shard is the client's last shard (Client.lastShard), if the batch has asked for a session there for work that the
	// home shard could have done. Otherwise it is empty.
	shard string
	// unreachable is true if the batch tried to use the shard of the client's last statement in place of the home
	// shard, and got no session there.
	unreachable bool
	// avoided is true if the batch is being retried without using the shard of the client's last statement in place of
	// the home shard, because that has failed.
	avoided bool
}

// nearbyShard returns the shard that may parse statements and read reference tables, which every shard has a copy of,
// in place of the home shard: that of the current session, or without one Client.lastShard. It returns "" if the home
// shard must do that work, or if the client has named a shard.
func (tx *Transaction) nearbyShard() string {
	c := tx.c
	t := tx.m.topology()
	name := c.lastShard
	if tx.current != nil {
		name = tx.current.Shard()
	}
	if name == "" || name == t.Home() || c.batch.outage.nearby.avoided {
		return ""
	}
	// A session on the home shard may have temporary tables or own writes. A listener is notified by that shard's
	// commit.
	usesHome := onShard(c.held, t.Home()) != nil || c.listening.NeedsTakeOver(t.Home())
	// A transaction's snapshot may be older than the shard's copies.
	if usesHome || tx.namesAreUnsure() || tx.aboveReadCommitted() || tx.standingOverride().Shard != "" {
		return ""
	}
	if !exec.OwnsRows(t, name) || tx.m.deps.Shards.Down(name) != nil {
		return ""
	}
	return name
}

// attachNearby returns a session for work that any shard can do in place of the home shard: the current session, or
// else a new one, made current, on Client.lastShard. It records the choice of a new session, so that a retry can avoid
// that shard. Call it only after nearbyShard has returned a shard.
func (tx *Transaction) attachNearby() (*Session, error) {
	if tx.current != nil {
		return tx.Attach(tx.current.Shard())
	}
	s, err := tx.Attach(tx.c.lastShard)
	tx.onFallback = err == nil
	tx.c.batch.outage.nearby = nearbyChoice{shard: tx.c.lastShard, unreachable: err != nil}
	return s, err
}

// avoidNearby reports whether err is an outage of the client's last shard, which the batch had used only to spare the
// home shard. If so, the batch's next attempt does not use that shard in place of the home shard. It reports true only
// once for a batch, and never if the transaction may have done what a restart would lose, such as a write.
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
	case lost && down.Shard == choice.shard:
		// The end of one session is no outage, since an operator may have stopped its statement.
		choice.avoided = errors.Is(err, sqlpool.ErrSilent) || b.c.m.deps.Shards.Down(choice.shard) != nil
	}
	return choice.avoided
}

// parsesNearby reports whether the shard that the client has used last (Transaction.nearbyShard) can parse and describe
// st in place of the home shard.
func (r *Router) parsesNearby(st *exec.Statement) bool {
	c := r.c
	if c.tx.standingOverride().Key != nil || c.tx.nearbyShard() == "" {
		return false
	}
	schema := c.m.Schemas.Current(c.m.topology())
	return schema != nil && st.Plan.ParsesAnywhere(schema, &c.dialect.Session)
}

// attachCopy returns a session on the shard that the client has used last, and makes it the current one, if st may read
// that shard's copies of reference tables (tables that every shard has). It returns nil and no error if st, the
// statement routed last, must run on the home shard. That may turn out only after it has made the other session
// current, and has waited for its outstanding answers.
func (r *Router) attachCopy(st *exec.Statement) (*Session, error) {
	tx := r.c.tx
	t := r.c.m.topology()
	// A result that will be cached must come from the original table. Otherwise it would outlast the lag of a copy, or
	// the repair of one.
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
	// An earlier statement of a pipeline may take long.
	if tx.visibility.inBatch || !r.c.batch.oldestCheckSent.IsZero() {
		if err := s.Await(); err != nil {
			return nil, err
		}
	}
	// The copies may have become unfit during those waits.
	if !r.trustsCopies(t, name) {
		return nil, nil
	}
	return s, nil
}

// ExplainCopy returns p with the shard that the client has used last, if the statement routed last would read that
// shard's copies of reference tables (tables that every shard has). Otherwise it returns p as it is. It serves EXPLAIN
// (ROUTE), and takes no session.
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

// trustsCopies reports whether a statement that was routed under t can read the copies of reference tables (tables that
// every shard has) on the shard name. t must be the current topology, and both that shard and the home shard must have
// confirmed so within ViewTTL. No table's copies may be in the midst of being made, repaired or removed, and the shard
// must not have had an overdue two-phase commit at its last poll.
//
// The copies of a table that stops being a reference table are deleted once the home shard's confirmations of earlier
// topologies have expired. So a read needs the home shard's confirmation, whichever shard it goes to.
func (r *Router) trustsCopies(t *topology.Topology, name string) bool {
	m := r.c.m
	confirms := func(name string) bool {
		view, asked := m.deps.Shards.Confirmation(name).View()
		return view.Epoch <= t.Epoch && wait.Age(asked, m.now()) <= m.cfg.ViewTTL
	}
	isRepaired := func(table topology.Table) bool { return table.MayHaveCopies() && table.Step != "" }
	return t == m.topology() && confirms(t.Home()) && confirms(name) &&
		!slices.ContainsFunc(t.Tables(), isRepaired) && !m.deps.Shards.InDoubt(name)
}
