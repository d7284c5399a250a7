package txn

import (
	"ringside/internal/movepause"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file makes statements wait for a move's cut-over. Package movepause has the rules.

// PauseForMove starts, changes or ends a pause of this event loop's transactions, as o says. A move of rows between
// shards, or a migration, sends o. The report says whether open transactions remain for which the sender must wait, and
// whether a paused one holds a session.
func (m *Manager) PauseForMove(o *movepause.Order) (all movepause.Report) {
	m.moves.Apply(o, m.now())
	if o.Epoch > m.topology().Epoch {
		m.deps.Suspect()
	}
	for c := range m.clients {
		if o.Quiesce {
			all.Busy = all.Busy || (c.tx.hasSession() && !c.draining)
			continue
		}
		if tx := c.tx; tx != nil && tx.abandoned == nil {
			all.Add(tx.moves.Report(o, tx.current != nil, m.now()))
		}
	}
	return all
}

// locateAfterPause returns the shard on which st is to run with params, and the check by which that shard must confirm
// that it owns the rows. While a move holds the transaction back, to switch rows to another shard, it waits, and then
// chooses the shard again. It records that the transaction uses the statement's rows. A statement for which
// waitsForPauses is false neither waits nor is recorded.
func (r *Router) locateAfterPause(st *exec.Statement, params *bind.Params) (exec.Placement, error) {
	m := r.c.m
	tx := r.c.tx
	for {
		// The epoch is read before Locate. Otherwise a placement by the old shard map could pass for one by the new
		// map.
		epoch := m.topology().Epoch
		p, err := r.Locate(st, params)
		if err != nil || !r.waitsForPauses(st) {
			return p, err
		}
		rows := tx.moves.Rows()
		r.addRows(&rows, p)
		if m.moves.Admit(&tx.moves, &rows, epoch, m.now()) {
			return p, nil
		}
		for m.moves.Holds(&tx.moves, &rows, m.topology().Epoch, m.now()) {
			if err := r.c.task.Sleep(topologyPoll); err != nil {
				return p, err
			}
		}
	}
}

// waitsForPauses reports whether st, the statement routed last, must wait while its rows are paused for their switch to
// another shard. DDL and control statements never wait. Nor does an autocommit read in a batch that can be retried: the
// old shard still answers reads, and the sidecar retries one after a refusal.
func (r *Router) waitsForPauses(st *exec.Statement) bool {
	onlyReads := !r.c.tx.open() && !r.route.Effects.Has(pinning)
	return st.Is(plan.Query) && !(onlyReads && r.c.batch.Retryable())
}

// addRows adds to rows the vnodes (buckets of shard keys) that the statement routed last may use when it runs where p
// says, or all vnodes if they are not known. A move of rows compares them with those that it pauses.
func (r *Router) addRows(rows *movepause.Rows, p exec.Placement) {
	switch {
	case p.Method != plan.NoMethod, r.route.ParentLock.Table != "":
		rows.AddAll()
	case p.Check == exec.CheckKeys && r.route.Effects.Has(bind.Writes) && r.c.m.topology().HomeOwnsAll():
		// ConfirmAlone may follow the write, and relies on the home shard to have all rows.
		rows.AddAll()
	case p.Check == exec.CheckKeys:
		for _, key := range p.Keys {
			rows.Add(key.Vnode)
		}
	case p.Check != exec.CheckHome && p.Shard != "":
		// The home shard has all rows, or the client has named the shard.
		rows.AddAll()
	}
}
