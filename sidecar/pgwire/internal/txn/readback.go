package txn

import (
	"cmp"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// readback is the set of queries that ask what a transaction has left in its session, with their answers. They are sent
// together, if possible in the round trip of the transaction's last statement. A query that has no answer at the end is
// sent again.
type readback struct {
	// session is the session that was asked what settings and state the transaction has left in it, or nil if none was
	// asked.
	session *Session
	// settings is the answer that has the session's settings, or just the one named in onlySetting. It is nil if they
	// were not asked for, or must be asked for again.
	settings *backend.Answer
	// dialect is the answer that has the session's search path, the role and the default modes of transactions, or nil
	// if they were not asked for, or must be asked for again.
	dialect *backend.Answer
	// state is the answer that tells of state which ties the client to the session, such as temporary tables. It is nil
	// if that was not asked for.
	state *backend.Answer
	// functions is the answer that has the shard's function stamp, which changes when a function is redefined. It is
	// nil if that was not asked for.
	functions *backend.Answer
	// onlySetting is the name of the one setting whose value the session was asked for after the transaction. It is
	// empty if the session was asked for all settings, or for none.
	onlySetting string
	// afterEnd is true if the transaction is known to have ended before the server got to the queries about the
	// session's settings and state. Its changes of settings may then be committed, even if the session is lost before
	// it answers.
	afterEnd bool
}

// settingStatement returns the name and the value of the setting $1. Building pg_settings would cost a hundred times as
// much.
var settingStatement = wire.Own(`select $1::pg_catalog.bytea,
pg_catalog.convert_to(pg_catalog.current_setting(pg_catalog.convert_from($1, 'UTF8')), 'UTF8')`)

// standsAlone reports whether a SET of name changes just that setting, to a value that current_setting gives back.
// Otherwise the name stands for several settings, for another one, or for none that lasts.
func standsAlone(name string) bool {
	return !strings.HasPrefix(name, "transaction_") && !slices.Contains(
		[]string{plan.AnySetting, role, sessionAuthorization, "seed", "sort_mem", "vacuum_mem", "ssl_ecdh_curve"}, name)
}

// mayLeaveState reports whether the transaction may have changed state in s that cannot move to another session, such
// as temporary tables or advisory locks. The sidecar must then query that state before s can go back to the pool.
// It also asks after code that the schema lacks. No later schema can clear such code if the transaction has rolled its
// definition back, and a session lock outlasts that.
func (tx *Transaction) mayLeaveState(s *Session) bool {
	return needsInspection(s, tx.effects) || tx.settings.ranNewCode || len(tx.settings.missing) > 0
}

// needsInspection reports whether statements with these effects may have changed the state that ties a client to s, or
// may have released the advisory lock by which s counts against the limit of connections.
func needsInspection(s *Session, effects bind.Effects) bool {
	return effects.Has(mayChangeState|bind.Unlocks) || s.kept && effects.Has(bind.Alters)
}

// effectsToReadBack returns what the transaction may have done, as far as that decides which queries s gets afterwards
// about its settings and state. The result lacks bind.Opaque (unknown code) if the system catalogs prove that the
// transaction's functions leave nothing in the session.
func (tx *Transaction) effectsToReadBack(s *Session) bind.Effects {
	if tx.trustsCalls(s) {
		return tx.effects &^ bind.Opaque
	}
	return tx.effects
}

// sendReadback sends the queries that ask what settings and state, such as temporary tables, the transaction has left
// in s. It does not wait. Call it after the message that ends the transaction in s.
func (tx *Transaction) sendReadback(s *Session) {
	tx.readback = readback{session: s}
	if tx.effectsToReadBack(s).Has(maySet) {
		tx.readback.settings = s.Ask(settingsStatement, tx.hiddenSettings())
	}
	tx.sendRestOfReadback(s)
}

// sendReadbackOf sends the queries that ask what the transaction has left in s: the value of just the named setting,
// and the search path and other state if those may have changed. It does not wait. It is for a transaction that
// consists of one SET, which changes no other setting and whose value current_setting can read.
func (tx *Transaction) sendReadbackOf(s *Session, name string) {
	tx.readback = readback{session: s, onlySetting: strings.Clone(name), settings: s.Ask(settingStatement, []byte(name))}
	tx.sendRestOfReadback(s)
}

// sendRestOfReadback asks s for its search path, for state such as temporary tables, and for the version of the shard's
// functions. It sends each query only if what the transaction may have done calls for it, and does not wait. If the
// transaction may have left state, s counts as kept by the client until the answer says otherwise.
func (tx *Transaction) sendRestOfReadback(s *Session) {
	effects := tx.effectsToReadBack(s)
	if effects.Has(maySet) && (tx.settings.pathChanged || tx.settings.modesChanged) {
		tx.readback.dialect = s.Ask(searchPathStatement)
	}
	if needsInspection(s, effects) {
		// The session counts as kept already, so that its loss before the answer disconnects the client.
		s.kept = s.kept || tx.effects.Has(bind.SessionState)
		tx.readback.state = s.Ask(inspectStatement, s.slot(), s.mark())
	}
	if tx.effects.Has(bind.Opaque) {
		tx.readback.functions = s.Ask(functionStampStatement)
	}
}

// completeReadback asks s what settings and state the ended transaction has left there, and waits, unless the answers
// have already arrived. Some queries may have been skipped because the transaction's functions seemed to leave nothing.
// If those functions may have been redefined since, it asks again, and skips none for that reason. Otherwise it removes
// bind.Opaque (unknown code) from the transaction's effects.
func (tx *Transaction) completeReadback(s *Session) {
	if !tx.readback.answers(s, cmp.Or(tx.readback.settings, tx.readback.state, tx.readback.functions)) {
		tx.runReadback(s)
	}
	if tx.trustsCalls(s) && !tx.confirmCalls(s) {
		tx.runReadback(s)
	}
}

// runReadback asks s what settings and state, such as temporary tables, the ended transaction has left there, and waits
// for the answers. It does nothing if the transaction can have left none, or if the session or the client is gone.
func (tx *Transaction) runReadback(s *Session) {
	if s.Lost() != nil || tx.c.task.Gone || !tx.effects.Has(maySet) && !tx.mayLeaveState(s) {
		return
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	tx.sendReadback(s)
	tx.readback.afterEnd = true
	_ = s.Settle() // The caller sends each unanswered query again, and handles the error then.
}

// rows returns the rows of a, if that is a complete answer from s. Otherwise it runs question with the values in s, and
// returns those rows.
func (v *readback) rows(s *Session, a *backend.Answer, question *wire.Statement, values ...[]byte) ([][][]byte, error) {
	if v.answers(s, a) {
		return a.Rows, nil
	}
	return s.Fetch(question, values...)
}

// answers reports whether a, the answer to a query about what a transaction has left in a session, is complete and has
// come from s. It reports false if a is nil.
func (v *readback) answers(s *Session, a *backend.Answer) bool {
	return v.session == s && a != nil && a.Done
}
