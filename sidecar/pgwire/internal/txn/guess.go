package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file has a statement that looks for a row by a unique key begin on one shard. exec/guess.go runs it.

// MayGuess is exec.MayGuess for a statement of this transaction. Above READ COMMITTED it has all shards anyway, and
// SERIALIZABLE needs its predicate locks on each.
func (tx *Transaction) MayGuess(route *plan.Route, p exec.Placement) bool {
	return exec.MayGuess(route, p) && !tx.aboveReadCommitted() && !tx.namesAreUnsure()
}

// withGuess returns the placement of the last located statement on the shard to ask first, or else p as it is.
func (r *Router) withGuess(st *exec.Statement, params *bind.Params, p exec.Placement) exec.Placement {
	c, tx, t := r.c, r.c.tx, r.c.m.topology()
	if !tx.MayGuess(&r.route, p) {
		return p
	}
	inBlock := tx.explicit || c.batch.Block
	isFirst := !inBlock && !tx.pinned && tx.effects == 0
	shard, guess := c.m.shared.Guess(exec.Sought{
		Statement: st, Params: params, Schema: c.m.Schemas.Current(t), Path: c.dialect.SearchPath, Parsing: c.Parsing(),
		Unique: c.m.uniques().Scope(t), LastShard: c.lastShard, HasWritten: tx.effects.Has(bind.Writes),
		HasOthers: !isFirst || !c.batch.Synced && !c.front.EndsBatch(),
	})
	if !guess.Made() || c.m.deps.Shards.Down(shard) != nil {
		return p
	}
	guess.Alone = isFirst
	p.Shard = shard
	p.Guess = guess
	return p
}

// NoteInserted follows WithIDs and Choose, so that a lookup of a new row goes to its shard.
func (r *Router) NoteInserted(p exec.Placement) {
	if p.Method != plan.NoMethod || len(r.route.Written) != 1 {
		return
	}
	m := r.c.m
	for _, f := range r.c.batch.drawn {
		m.shared.NoteInserted(m.topology(), r.route.Written[0], f.column, f.lowest, p.Shard)
	}
}

func (e executor) FoundOn(shard string) { e.tx.c.lastShard = shard }

// TurnHome gives the guessed shard's session back if it can. A transaction that takes its sessions in the order of
// exec.ShardsWith cannot deadlock in the pools.
func (e executor) TurnHome(alone bool) (exec.Session, error) {
	tx, home := e.tx, e.tx.m.topology().Home()
	if alone && tx.c.batch.watch == nil && tx.current.Shard() != home {
		if err := tx.restart(); err != nil {
			return nil, err
		}
		s, err := tx.Attach(home)
		if err == nil && tx.routed.Outdated() { // the fence has found no session to abort
			err = ddl.FencedOn(home)
		}
		return s, err
	}
	tx.visibility.spread()
	if tx.current.Shard() != home {
		tx.wrap()
	}
	return tx.include(home)
}
