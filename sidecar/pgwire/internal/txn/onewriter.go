package txn

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction that has used several shards and changed only one, as an UPDATE by primary key does
// when the table is sharded by another column. It then needs no fence on the others, and no second phase.

// wroteStatement says whether a branch may have changed or locked a row, or must be refused beside one that has.
var wroteStatement = wire.Own(`select pg_catalog.pg_current_xact_id_if_assigned() is not null
or pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.=) 'serializable'`)

// besideEffects are the effects of a transaction whose idle branches may end before its writer has.
const besideEffects = bind.Writes | bind.LocalSettings | bind.Traces

// AskWrote follows the parts of a statement that writes, so that its commit has the answer without a round trip.
func (s *Session) AskWrote() {
	s.client.batch.watch.sendTake(s)
	s.wrote = s.Ask(wroteStatement)
	s.Sync()
}

func (s *Session) knowsWrote() bool { return s.wrote != nil && s.wrote.Done }

// mayHaveWritten reports false only if the shard has said so.
func (s *Session) mayHaveWritten() bool {
	return !s.knowsWrote() || wire.IsTrue(s.wrote.Rows[0][0]) || s.hasReported()
}

// likelyWriter reports whether asking the shard would be a round trip in vain.
func (s *Session) likelyWriter() bool { return s.effects.Has(bind.Writes) && s.mayHaveWritten() }

// commitOneWriter reports false, and has ended nothing, if several branches may have written.
func (x committer) commitOneWriter() (done bool, err error) {
	sessions := x.sessions()
	idle := slices.DeleteFunc(slices.Clone(sessions), (*Session).likelyWriter)
	if !x.effects.Has(bind.Writes) || x.effects.Has(bind.Alters) || len(idle) < len(sessions)-1 {
		return false, nil
	}
	for _, s := range x.others {
		x.prelude.replay(s)
	}
	for _, s := range idle {
		if !s.knowsWrote() || s.claims.Any() {
			s.sendRecheck() // the guard knows nothing of a row that was only read
			s.AskWrote()
		}
	}
	if err := x.settleBranches(sessions); err != nil {
		return true, err
	}
	if slices.ContainsFunc(idle, (*Session).mayHaveWritten) {
		return false, nil
	}
	if i := slices.IndexFunc(idle, func(s *Session) bool { return s.Lost() != nil }); i >= 0 {
		return true, idle[i].Lost() // and with it the locks on what the transaction has read
	}
	i := slices.IndexFunc(sessions, (*Session).likelyWriter)
	if i < 0 {
		defer x.c.task.Restore(x.c.task.Shield())
		x.c.batch.Unmark()
		return true, x.commitPlainly(idle)
	}
	return true, x.commitWriter(sessions[i], idle)
}

// commitWriter commits the idle branches last, so that their locks cover the write, and a listener that they notify
// finds the rows. One that has run nothing but its part of a statement without triggers has neither, and does not wait.
func (x committer) commitWriter(writer *Session, idle []*Session) error {
	var beside, last []*Session
	for _, s := range idle {
		if s.ran || x.runsTriggers || x.effects&^besideEffects != 0 {
			last = append(last, s)
		} else {
			beside = append(beside, s)
			backend.Query(s.Backend, "commit", backend.Discard)
		}
	}
	err := x.commitIn(writer, false)
	defer x.c.task.Restore(x.c.task.Shield())
	_ = settleAll(beside) // these had nothing to lose
	if err != nil {
		return err
	}
	return afterChanges(x.commitPlainly(last))
}

// ForgetWrote precedes whatever may write after AskWrote.
func (s *Session) ForgetWrote() { s.wrote = nil }
