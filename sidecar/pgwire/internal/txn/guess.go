package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file lets a statement that looks for a row by a unique key try one shard first, before it goes to all shards.
// exec/guess.go runs such a statement.

// MayGuess reports whether a lookup by a unique key, which route and p describe, may try the likeliest shard before it
// goes to all. The statement must name no shard key, use no sequence, and do no more than read, lock and write rows.
// MayGuess is false if the transaction may have run DDL, or has a search path that the sidecar has not read yet. It is
// also false above READ COMMITTED, where the transaction has a session on each shard anyway, and where SERIALIZABLE
// needs its predicate locks on each.
func (tx *Transaction) MayGuess(route *plan.Route, p exec.Placement) bool {
	return exec.MayGuess(route, p) && !tx.aboveReadCommitted() && !tx.namesAreUnsure()
}

// withGuess returns p changed to try first the shard that most likely has the row which the statement routed last looks
// for. It returns p as it is if no guess is allowed or available.
func (r *Router) withGuess(st *exec.Statement, params *bind.Params, p exec.Placement) exec.Placement {
	c := r.c
	tx := c.tx
	t := c.m.topology()
	if !tx.MayGuess(&r.route, p) {
		return p
	}
	inBlock := tx.explicit || c.batch.MultiStatement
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

// NoteInserted remembers the shard of the rows that an INSERT with allocated ids writes where p says, so that a later
// lookup by id tries that shard first. Call it after WithIDs and Choose.
func (r *Router) NoteInserted(p exec.Placement) {
	if p.Method != plan.NoMethod || len(r.route.Written) != 1 {
		return
	}
	m := r.c.m
	for _, f := range r.c.batch.filledColumns {
		m.shared.NoteInserted(m.topology(), r.route.Written[0], f.column, f.lowest, p.Shard)
	}
}

// FoundOn makes shard, which had all rows of a lookup by a unique key, the client's last shard (Client.lastShard). The
// next such lookup tries that shard first, unless the shard of its row is remembered.
func (e executor) FoundOn(shard string) { e.tx.c.lastShard = shard }

// TurnHome returns a session on the home shard, for a statement that must go to all shards since the shard that it
// tried first lacks its row. alone is true if the statement is the whole transaction. TurnHome then first releases the
// session on the shard that was tried, if it can, and makes the new session the current one. Otherwise the tried
// session stays current, inside a transaction block. Transactions that all take the home shard's session first, and the
// others by name, cannot deadlock while they wait for the pools.
func (e executor) TurnHome(alone bool) (exec.Session, error) {
	tx := e.tx
	home := tx.m.topology().Home()
	if alone && tx.c.batch.watch == nil && tx.current.Shard() != home {
		if err := tx.restart(); err != nil {
			return nil, err
		}
		s, err := tx.Attach(home)
		// A migration's fence that came during the wait has found no session to abort.
		if err == nil && tx.routed.Outdated() {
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
