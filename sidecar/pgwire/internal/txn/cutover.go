package txn

import (
	"ringside/internal/movepause"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file makes statements wait for a move's cut-over. Package movepause has the rules.

// PauseForMove puts a mover's or a migration's order in force, and reports on the open transactions.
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

// locateAfterPause is Locate for a statement that is about to run.
func (r *Router) locateAfterPause(st *exec.Statement, params *bind.Params) (exec.Placement, error) {
	m := r.c.m
	tx := r.c.tx
	for {
		epoch := m.topology().Epoch // before Locate, or a placement by the old map could pass for one by the new
		p, err := r.Locate(st, params)
		if err != nil || !r.heedsPauses(st) {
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

// heedsPauses is false for a read in autocommit: a frozen shard answers it, and the sidecar repeats it after a refusal.
func (r *Router) heedsPauses(st *exec.Statement) bool {
	onlyReads := !r.c.tx.open() && !r.route.Effects.Has(pinning)
	return st.Is(plan.Query) && !(onlyReads && r.c.batch.Repeatable())
}

// addRows adds the sharded rows that a statement may use.
func (r *Router) addRows(rows *movepause.Rows, p exec.Placement) {
	switch {
	case p.Method != plan.NoMethod, r.route.ParentLock.Table != "":
		rows.AddAll()
	case p.Check == exec.CheckKeys && r.route.Effects.Has(bind.Writes) && r.c.m.topology().HomeOwnsAll():
		rows.AddAll() // ConfirmAlone may follow
	case p.Check == exec.CheckKeys:
		for _, key := range p.Keys {
			rows.Add(key.Vnode)
		}
	case p.Check != exec.CheckHome && p.Shard != "": // the home shard has all rows, or the client names the shard
		rows.AddAll()
	}
}
