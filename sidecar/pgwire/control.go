package pgwire

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/shard"
)

// control runs a statement that is no query. It waits for the session before and after, since the engine's state
// depends on the outcome.
func (w *worker) control(st *statement) error {
	if err := w.drain(); err != nil {
		return err
	}
	if st.plan == nil {
		w.out.writeEmpty(msgEmptyQuery)
		return nil
	}
	if st.plan.Kind != plan.DDL { // which admit counts
		w.e.counts.queries++
	}
	switch st.plan.Kind {
	case plan.Commit, plan.Rollback:
		return w.end(st)
	case plan.RollbackTo:
		return w.rollbackTo(st)
	}
	if err := w.transaction().usable(); err != nil {
		return err
	}
	switch st.plan.Kind {
	case plan.Begin:
		return w.begin(st)
	case plan.Savepoint, plan.Release:
		return w.savepoint(st)
	case plan.Set:
		return w.set(st)
	case plan.Deallocate, plan.DeallocateAll:
		return w.deallocate(st)
	case plan.DiscardAll:
		return w.discardAll(st)
	case plan.DDL:
		return w.define(st)
	}
	return st.plan.Refusal
}

// pass runs a statement in the transaction's session, and gives the client its answer.
func (w *worker) pass(st *statement) error {
	be, err := w.attachAnywhere()
	if err != nil {
		return err
	}
	sendQuery(be, st.sql, relay)
	return w.settle(be)
}

// step runs a statement of the prelude. If mayWait is set and the transaction has no session yet, it is held back and
// answered at once.
func (w *worker) step(st *statement, mayWait bool) error {
	tx := w.c.tx
	if mayWait && tx.backend == nil && tx.preludeSize+len(st.sql) < maxPrelude/2 {
		w.out.writeComplete(st.plan.Tag)
	} else if err := w.pass(st); err != nil {
		return err
	}
	tx.record(st, noArguments)
	return nil
}

// repeatStep is step for a statement that the client has had its answer to.
func (w *worker) repeatStep(st *statement, _ bool) error {
	w.c.tx.record(st, noArguments)
	return w.exec(w.c.tx.backend, string(st.sql))
}

func (w *worker) begin(st *statement) error {
	tx := w.c.tx
	if tx.explicit {
		return w.step(st, false) // the server warns, but takes the isolation level
	}
	if err := w.step(st, true); err != nil {
		return err
	}
	tx.explicit, tx.override = true, overrideOf(st.scanned.Hint)
	tx.override.key = bytes.Clone(tx.override.key)
	return nil
}

func needsBlock(command string) error {
	return refuse(stateNoTransaction, "", "%s can only be used in transaction blocks", command)
}

func (w *worker) savepoint(st *statement) error {
	switch {
	case w.c.tx.explicit && st.plan.Kind == plan.Savepoint:
		if err := w.carrySettings(); err != nil { // a rollback to it must keep them
			return err
		}
		return w.step(st, true)
	case w.c.tx.explicit:
		if err := w.step(st, false); err != nil {
			return err
		}
		return w.forgetSavepoint(st.plan.Name)
	case st.plan.Kind == plan.Release:
		return needsBlock("RELEASE SAVEPOINT")
	}
	return needsBlock("SAVEPOINT")
}

func (w *worker) rollbackTo(st *statement) error {
	tx := w.transaction()
	switch {
	case !tx.explicit:
		return needsBlock("ROLLBACK TO SAVEPOINT")
	case tx.abandoned != nil:
		return tx.abandoned
	}
	if err := w.step(st, false); err != nil {
		return err
	}
	if err := w.catchUpOthers(); err != nil {
		return err
	}
	for _, be := range tx.sessions() {
		be.limited = false // the limit may be of after the savepoint
	}
	tx.failed, tx.pathStale = false, tx.pathChanged
	tx.ddl.forget()
	// A server frees the names of the portals since the savepoint. One that has run is of no use, whatever its age.
	maps.DeleteFunc(tx.portals.named, func(_ string, p portal) bool { return p.done })
	return nil
}

// set holds a SET back only in a transaction that has shards to choose from, and only if neither the client nor the
// router must know its effect at once.
func (w *worker) set(st *statement) error {
	c, tx := w.c, w.c.tx
	if _, err := w.locate(st, &noParams); err != nil {
		return err
	}
	if err := w.noteEffects(st); err != nil {
		return err
	}
	if w.batch.block || !w.batch.synced && st.plan.Effects.Has(bind.ChangesSettings) {
		tx.wrap() // an error later in the batch takes it back
	}
	step := w.step
	if !tx.open() && !st.plan.Effects.Has(bind.ChangesSettings) {
		// The server warns that it has no effect. In a batch it has one nonetheless, until Sync.
		if err := w.pass(st); err != nil || w.batch.synced {
			return err
		}
		tx.wrap()
		step = w.repeatStep
	}
	names := w.route.Settings
	mayWait := tx.explicit && len(w.e.deps.Topology.Current().Shards) > 1 &&
		!slices.ContainsFunc(names, func(name string) bool { return changesSearchPath(name) || c.startup.reports(name) })
	if err := step(st, mayWait); err != nil || !st.plan.Resets {
		return err
	}
	// The session has gone back to the role's default, but the client means its start-up value.
	sql := setSQL(c.startup.values, !st.plan.Effects.Has(bind.ChangesSettings), func(name string) bool {
		return slices.Contains(names, name) ||
			slices.Contains(names, plan.AnySetting) && name != role && name != sessionAuthorization
	})
	if sql == "" {
		return nil
	}
	tx.record(&statement{sql: []byte(sql)}, noArguments)
	if tx.backend == nil {
		return nil
	}
	return w.exec(tx.backend, sql)
}

// end serves COMMIT and ROLLBACK.
func (w *worker) end(st *statement) error {
	tx := w.transaction()
	commits, chains := st.plan.Kind == plan.Commit && !tx.failed, st.plan.Effects.Has(bind.Chain)
	if !tx.explicit && chains {
		return needsBlock(st.plan.Tag + " AND CHAIN")
	}
	if !tx.explicit {
		w.out.write(appendReport(nil, "WARNING", refuse(stateNoTransaction, "", "there is no transaction in progress")))
	}
	tx.committing = true
	if commits && tx.abandoned != nil {
		return tx.abandoned
	}
	if chains || commits && tx.effects != 0 { // a SET that was held back may fail, or last
		if _, err := w.attachAnywhere(); err != nil {
			return err
		}
	}
	tag, err := "ROLLBACK", error(nil)
	switch {
	case tx.backend == nil:
	case commits && !tx.open():
		err = w.confirm(tx.backend)
	case commits && chains:
		err = w.commit("commit and chain")
	case commits:
		err = w.commit("commit")
	case chains:
		err = w.exec(tx.backend, "rollback and chain") // chain rolls the other sessions back
	default:
		w.rollback()
	}
	if err != nil {
		return err
	}
	if commits {
		tag = "COMMIT"
	}
	if chains {
		err = w.chain()
	} else {
		err = w.endTransaction()
	}
	if err != nil {
		return err
	}
	w.out.writeComplete(tag)
	return nil
}

var beginAgainStatement = ownStatement(`select 'begin isolation level ' || pg_catalog.current_setting('transaction_isolation')
|| case pg_catalog.current_setting('transaction_read_only') when 'on' then ' read only' else ' read write' end
|| case pg_catalog.current_setting('transaction_deferrable') when 'on' then ' deferrable' else ' not deferrable' end`)

// chain exchanges the transaction that AND CHAIN has begun in the session for an equal one that is held back, and so
// may go to any shard.
func (w *worker) chain() error {
	rows, err := w.fetch(w.c.tx.backend, beginAgainStatement)
	if err != nil {
		return fmt.Errorf("%w: the transaction has ended, but the next has not begun: %w", shard.ErrOutcomeUnknown, err)
	}
	standing := w.c.tx.override
	w.rollback()
	if err := w.endTransaction(); err != nil {
		return err
	}
	tx := w.transaction()
	tx.explicit, tx.override = true, standing
	tx.record(&statement{sql: rows[0][0]}, noArguments)
	return nil
}

// deallocate frees the client's own names only. Those of SQL's PREPARE are in the session that it has kept.
func (w *worker) deallocate(st *statement) error {
	c, name := w.c, st.plan.Name
	switch {
	case st.plan.Kind == plan.DeallocateAll:
		c.statements.freeNamed()
		if !c.hasPreparedInSQL {
			break
		}
		c.tx.effects |= bind.SessionState
		if err := w.pass(st); err != nil {
			return err
		}
		c.tx.backend.prepared.dropAll()
		c.hasPreparedInSQL, c.preparedOnAll = false, false
		return nil
	case c.statements.named[name] != nil:
		c.statements.set(name, nil)
	case !c.hasPreparedInSQL || strings.HasPrefix(name, preparedPrefix):
		return refuse(stateNoStatement, "", "prepared statement %q does not exist", name)
	default:
		c.tx.effects |= bind.SessionState
		return w.pass(st)
	}
	w.out.writeComplete(st.plan.Tag)
	return nil
}

// discardAll never reaches a server, where it would free the session's slot of the budget.
func (w *worker) discardAll(st *statement) error {
	c := w.c
	if c.tx.open() || w.batch.block {
		return refuse(stateInTransaction, "", "DISCARD ALL cannot run inside a transaction block")
	}
	if err := w.conclude(); err != nil {
		return err
	}
	for _, be := range slices.Clone(c.backends) {
		if w.discardState(be); c.sessionMode && be.lost == nil {
			be.kept = true
		} else {
			w.release(be)
		}
	}
	c.statements.freeNamed()
	c.cursors, c.hasPreparedInSQL, c.preparedOnAll = nil, false, false
	c.adoptStartupSettings()
	c.recent = nil // so any session is cleaned before the client gets it again
	w.out.writeComplete(st.plan.Tag)
	return nil
}
