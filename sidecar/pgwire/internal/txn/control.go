package txn

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file runs the control statements: BEGIN, COMMIT, ROLLBACK, savepoints, SET and DISCARD ALL. The caller has
// waited for the session's outstanding answers. These statements wait for their own answers too, since the sidecar's
// state depends on the outcome.

// controller runs one control statement, such as BEGIN or SET, in the transaction that it embeds.
type controller struct {
	// Transaction is the client's transaction, in which the control statement runs.
	*Transaction
	// st is the client's statement that is being run.
	st *exec.Statement
	// out receives the answers that the sidecar gives the client itself. It is nil for DEALLOCATE.
	out *wire.Output
}

// Control runs a statement that is not a query, and answers it: transaction control, SET, DISCARD ALL or DDL. For a
// statement that ringside does not support, it returns the refusal. It does not serve DEALLOCATE or EXPLAIN (ROUTE).
func (c *Client) Control(st *exec.Statement) error {
	x := controller{Transaction: c.Transaction(), st: st, out: &c.batch.Out}
	switch st.Plan.Kind {
	case plan.Commit, plan.Rollback:
		return x.finish()
	case plan.RollbackTo:
		return x.rollbackTo()
	case plan.Refused:
		// The refusal of PREPARE TRANSACTION must end the transaction, as an error does on a server.
		x.committing = st.Plan.Tag == plan.PrepareTag
		if x.committing && x.failed {
			return x.finish()
		}
	}
	if err := x.Usable(); err != nil {
		return err
	}
	switch st.Plan.Kind {
	case plan.Begin:
		return x.begin()
	case plan.Savepoint, plan.Release:
		return x.savepoint()
	case plan.Set:
		return x.set()
	case plan.DiscardAll:
		return x.discardAll()
	case plan.DDL:
		return x.runDDL(st)
	}
	return st.Plan.Refusal
}

// forward runs the statement in the transaction's current session, which it takes if there is none. It relays the
// answer to the client, and waits for it.
func (x controller) forward() error {
	s, err := x.AttachAnywhere()
	if err != nil {
		return err
	}
	backend.Query(s.Backend, x.st.SQL, backend.Relay)
	return s.Settle()
}

// step runs the statement, and adds it to the statements that the transaction's other sessions must replay. If mayWait
// is true and the transaction has no session yet, the sidecar answers the statement itself, and the first session runs
// it later. That holds only while the statements to replay stay below half of their size limit.
func (x controller) step(mayWait bool) error {
	if mayWait && x.current == nil && x.replayed.size+len(x.st.SQL) < maxReplayedBytes/2 {
		x.out.WriteComplete(x.st.Plan.Tag)
	} else if err := x.forward(); err != nil {
		return err
	}
	x.record(x.st, wire.NoArguments)
	return nil
}

// rerunStep adds the statement to those that each session of the transaction must replay, and runs it again in the
// current session without answering the client, which already has its answer. The parameter is ignored: it gives the
// method the signature of step.
func (x controller) rerunStep(bool) error {
	x.record(x.st, wire.NoArguments)
	return x.current.Exec(string(x.st.SQL))
}

// begin serves BEGIN. It records the transaction's modes and any hint in a comment on BEGIN, such as a shard or key.
// The sidecar answers by itself if the transaction has no session yet. A second BEGIN in a block always goes to a
// server, and its hint is ignored.
func (x controller) begin() error {
	x.modes = x.modes.With(x.st.Plan.Modes)
	if x.explicit {
		// The server warns about a second BEGIN, but applies its isolation level.
		return x.step(false)
	}
	if err := x.step(true); err != nil {
		return err
	}
	x.explicit = true
	x.override = exec.OverrideOf(x.st.Scanned.Hint)
	x.oneShard = x.st.Scanned.Hint.OneShard
	x.override.Key = bytes.Clone(x.override.Key)
	return nil
}

// savepoint runs SAVEPOINT or RELEASE SAVEPOINT, answers the client, and records the statement for the transaction's
// other sessions to replay. A SAVEPOINT in a transaction without a session is usually left to the first session. It
// returns an error outside a transaction block.
func (x controller) savepoint() error {
	switch {
	case x.explicit && x.st.Is(plan.Savepoint):
		// A rollback to the savepoint must keep the earlier settings on every shard, so they are recorded before it.
		if err := x.carrySettings(); err != nil {
			return err
		}
		return x.step(true)
	case x.explicit:
		if err := x.step(false); err != nil {
			return err
		}
		return x.forgetSavepoint(x.st.Plan.Name)
	case x.st.Is(plan.Release):
		return sqlerr.NeedsBlock("RELEASE SAVEPOINT")
	}
	return sqlerr.NeedsBlock("SAVEPOINT")
}

// rollbackTo serves ROLLBACK TO SAVEPOINT in all sessions. It ends the failed state, and discards what the sidecar has
// learnt of settings and DDL that may now be undone.
func (x controller) rollbackTo() error {
	switch {
	case !x.explicit:
		return sqlerr.NeedsBlock("ROLLBACK TO SAVEPOINT")
	case x.abandoned != nil:
		return x.abandoned
	}
	if err := x.step(false); err != nil {
		return err
	}
	if err := x.catchUpOthers(); err != nil {
		return err
	}
	for _, s := range x.sessions() {
		s.undone = true
		s.rest.NoteUndone()
	}
	x.failed = false
	x.settings.pathStale = x.settings.pathChanged
	// The replayed statements may still list local settings that the rollback has undone.
	x.impure = x.impure || x.effects.Has(bind.LocalSettings)
	x.ddl.ForgetSchema()
	x.settings.literals.undo()
	x.settings.resetsAll = false
	x.c.watchdog.note(nil)
	return nil
}

// set runs SET or RESET, answers the client, and records which settings change. In a transaction block that has no
// session yet and several shards to choose from, it answers at once and leaves the statement to the first session,
// unless the client or the router must know the effect now. Most SET LOCALs with known values are deferred by
// Client.HoldBack instead, and do not come here.
func (x controller) set() error {
	c := x.c
	st := x.st
	batch := c.batch
	first := x.effects == 0
	locals := batch.takeLocals()
	x.impure = x.impure || locals == nil
	if _, err := batch.router.Locate(st, &NoParams); err != nil {
		return err
	}
	if err := batch.router.noteEffects(); err != nil {
		return err
	}
	x.modes = x.modes.With(st.Plan.Modes)
	lasts := st.Plan.Effects.Has(bind.ChangesSettings)
	if batch.MultiStatement || lasts && !batch.Synced && !batch.SyncIsNext {
		// An error later in the batch must undo the SET.
		x.wrap()
	}
	names := batch.router.route.Settings
	c.dump.note(names)
	if slices.Contains(names, searchPath) && bytes.Contains(st.SQL, []byte("ringside")) {
		x.settings.namesOwnSchema = true
	}
	if slices.Contains(names, plan.AnySetting) {
		x.settings.resetsAll = true
		x.settings.literals.stale = true
	}
	// RESET takes the session back to the role's default, but the client means its start-up value.
	restore := ""
	if st.Plan.Resets {
		restore = setSQL(c.resetValues(), !lasts, func(name string) bool {
			return slices.Contains(names, name) ||
				slices.Contains(names, plan.AnySetting) && name != role && name != sessionAuthorization
		})
	}
	if lasts && !x.open() && restore == "" {
		return x.setAndReadBack(first && !st.Plan.Resets && len(names) == 1 && standsAlone(names[0]))
	}
	step := x.step
	if !x.open() && !lasts {
		// The server warns that SET LOCAL has no effect outside a block. In a batch it has one nonetheless, until Sync.
		if err := x.forward(); err != nil || batch.Synced {
			return err
		}
		x.wrap()
		step = x.rerunStep
	}
	mayWait := x.explicit && len(x.m.topology().Shards) > 1 && locals == nil &&
		!slices.ContainsFunc(names, func(name string) bool { return changesSearchPath(name) || c.startup.reports(name) })
	if err := step(mayWait); err != nil {
		return err
	}
	x.noteLocals(locals)
	if restore == "" {
		return nil
	}
	if x.record(ownStep(restore), wire.NoArguments); x.current == nil {
		return nil
	}
	return x.current.Exec(restore)
}

// setAndReadBack runs a SET that is outside a transaction block, and in the same round trip reads the session's new
// settings. alone is true if the transaction changes only the one setting that the SET names, so that only that value
// is read.
func (x controller) setAndReadBack(alone bool) error {
	s, err := x.AttachAnywhere()
	if err != nil {
		return err
	}
	backend.Query(s.Backend, x.st.SQL, backend.Relay)
	questions := s.Next()
	if alone {
		x.sendReadbackOf(s, x.c.batch.router.route.Settings[0])
	} else {
		x.sendReadback(s)
	}
	if err := s.Settle(); err != nil && (s.Fault().At < questions || s.Lost() != nil) {
		x.readback = readback{}
		return err
	}
	return nil
}

// finish serves COMMIT and ROLLBACK, with or without AND CHAIN. A COMMIT of a failed transaction rolls it back.
func (x controller) finish() error {
	commits := x.st.Is(plan.Commit) && !x.failed
	chains := x.st.Plan.Effects.Has(bind.Chain)
	if !x.explicit && chains {
		return sqlerr.NeedsBlock(x.st.Plan.Tag + " AND CHAIN")
	}
	if !x.explicit {
		warning := sqlerr.Refuse(sqlerr.NoTransaction, "", "there is no transaction in progress")
		x.out.Write(wire.AppendReport(nil, "WARNING", warning))
	}
	x.committing = true
	x.settings.undone = !commits
	if commits && x.abandoned != nil {
		return x.abandoned
	}
	// Any other deferred SET may fail, or outlast the transaction, so a server must run it before a commit.
	harmless := x.effects == 0 || x.onlyReads()
	if x.current == nil && (chains || commits && !harmless) {
		if _, err := x.AttachAnywhere(); err != nil {
			return err
		}
	}
	tag := "ROLLBACK"
	err := error(nil)
	switch {
	case x.current == nil:
	case commits && !x.open():
		err = x.recheck(x.current)
	case commits:
		err = x.commit(chains)
	case chains:
		// The call of chain below rolls the other sessions back.
		err = x.current.Exec("rollback and chain")
	default:
		x.rollback()
	}
	if err != nil {
		return err
	}
	if commits {
		tag = "COMMIT"
		x.settings.beforeRecall = nil
	}
	if chains {
		err = x.chain()
	} else {
		err = x.end()
	}
	if err == nil {
		x.out.WriteComplete(tag)
	}
	return err
}

// beginAgainStatement returns the text of a BEGIN with the modes of the session's present transaction.
var beginAgainStatement = wire.Own(`select 'begin isolation level ' || pg_catalog.current_setting('transaction_isolation')
|| case pg_catalog.current_setting('transaction_read_only') when 'on' then ' read only' else ' read write' end
|| case pg_catalog.current_setting('transaction_deferrable') when 'on' then ' deferrable' else ' not deferrable' end`)

// chain completes AND CHAIN. It rolls back the new transaction that the server has begun in the current session, and
// starts one with the same modes and choice of shard that has no session yet, and so may go to any shard. The
// controller's transaction is invalid afterwards.
func (x controller) chain() error {
	rows, err := x.current.Fetch(beginAgainStatement)
	if err != nil {
		return fmt.Errorf("%w: the transaction has ended, but the next has not begun: %w", shard.ErrOutcomeUnknown, err)
	}
	c := x.c
	standing := x.override
	oneShard := x.oneShard
	x.rollback()
	if err := x.end(); err != nil {
		return err
	}
	next := c.Transaction()
	next.explicit = true
	next.override = standing
	next.oneShard = oneShard
	next.modes = plan.Modes{Isolation: plan.HigherIsolation, Access: plan.ReadWrite}
	if bytes.Contains(rows[0][0], []byte("committed")) {
		next.modes.Isolation = plan.ReadCommitted
	}
	if bytes.Contains(rows[0][0], []byte("read only")) {
		next.modes.Access = plan.ReadOnly
	}
	next.record(ownStep(string(rows[0][0])), wire.NoArguments)
	// An error undoes the modes that BEGIN has set, but not those that AND CHAIN has passed on.
	next.record(ownStep("commit and chain"), wire.NoArguments)
	return nil
}

// discardAll serves DISCARD ALL: it ends the transaction, resets the client's settings, channels and sessions, and
// releases those sessions unless the client is in session mode. It fails in a transaction block. The statement itself
// never reaches a server, where it would free the advisory lock by which the session counts against ringside's limit of
// connections.
func (x controller) discardAll() error {
	c := x.c
	if x.open() || c.batch.MultiStatement {
		return sqlerr.Refuse(sqlerr.InTransaction, "", "DISCARD ALL cannot run inside a transaction block")
	}
	if err := x.Conclude(); err != nil {
		return err
	}
	c.listening.Forget()
	for _, s := range slices.Clone(c.held) {
		if c.discardState(s); c.SessionMode && s.Lost() == nil {
			s.kept = true
		} else {
			c.Release(s)
		}
	}
	c.forgetSessionState()
	c.adoptStartupSettings()
	c.dump = dumpHeader{}
	// Without recent sessions, each one that has leftovers is reset before the client gets it again.
	c.recent = nil
	x.out.WriteComplete(x.st.Plan.Tag)
	return nil
}

// Deallocate runs the DEALLOCATE st in the transaction's current session, which it takes if there is none, and relays
// the answer. passed is false, and nothing is done, if st cannot mean a statement made by the SQL command PREPARE.
func (c *Client) Deallocate(st *exec.Statement) (passed bool, err error) {
	if !c.hasPreparedInSQL || st.Is(plan.Deallocate) && strings.HasPrefix(st.Plan.Name, backend.PreparedPrefix) {
		return false, nil
	}
	x := controller{Transaction: c.Transaction(), st: st}
	x.effects |= bind.SessionState
	if err = x.forward(); err == nil && st.Is(plan.DeallocateAll) {
		x.current.ForgetPrepared()
		c.hasPreparedInSQL = false
		c.preparedOnAll = false
	}
	return true, err
}
