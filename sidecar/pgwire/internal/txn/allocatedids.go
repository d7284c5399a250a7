package txn

import (
	"errors"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// wasGivenStatement asks a shard whether a client may have written an explicit value into a column, at or above the
// lowest id that the sidecar has allocated for it. wasGivenArguments supplies the parameters.
var wasGivenStatement = wire.Own(origin.WasGivenSQL)

// allocatedIDs tracks the ids that the sidecar has allocated for a transaction, and that were written without a search
// for duplicates on other shards. In a round trip that the commit takes anyway, each shard tells whether a client may
// have written one of them as an explicit value since its allocation. unique.IDs describes the protocol.
type allocatedIDs struct {
	// unprobed has, for each column, the lowest id that the sidecar has allocated for the transaction, and that was
	// written without a search for duplicates on other shards.
	unprobed []unique.Drawn
	// inSession is true if the sidecar has taken ids from a sequence through the client's own session. It then does not
	// know that they are above all ids in the table, so the transaction's further writes must search the other shards
	// for duplicates of such ids.
	inSession bool
	// asked has the queries that were sent to the shards and whose answers are not evaluated yet. Each asks whether a
	// client may have written, as an explicit value, an id that the sidecar has allocated for the transaction.
	asked []explicitIDQuery
}

// explicitIDQuery is one query to a shard about whether a client may have written an allocated id as an explicit value.
type explicitIDQuery struct {
	// session is the session that was asked whether a client may have written an allocated id as an explicit value.
	session *Session
	// given is the shard's answer: true if a client may have written, as an explicit value, an id that the sidecar has
	// allocated for the transaction.
	given *backend.Answer
}

// note records ids that the sidecar has allocated, and that were written without a search for duplicates on other
// shards, so that the commit can check them. It keeps the lowest id of each column.
func (d *allocatedIDs) note(drawn unique.Drawn) {
	i := slices.IndexFunc(d.unprobed, func(u unique.Drawn) bool { return u.Column == drawn.Column })
	if i < 0 {
		d.unprobed = append(d.unprobed, drawn)
	} else if drawn.Lowest < d.unprobed[i].Lowest {
		d.unprobed[i] = drawn
	}
}

// wasGivenArguments returns the parameters of wasGivenStatement for one column. If stops is true, the shard raises an
// error where it would answer yes.
func wasGivenArguments(drawn unique.Drawn, stops bool) [][]byte {
	return [][]byte{[]byte(drawn.Table), []byte(drawn.Name), wire.Int8(drawn.Lowest), wire.Bool(stops)}
}

// joinChecks sends s one query for each column for which the sidecar has allocated ids. The query raises an error,
// which stops the commit, if a client may have written one of those ids as an explicit value. Call it during a commit,
// after the savepoint that precedes the commit's checks. After such an error, call the method ask, which puts the same
// question without raising one.
func (d *allocatedIDs) joinChecks(s *Session) {
	for _, drawn := range d.unprobed {
		s.Post(wasGivenStatement, wire.BinaryArguments(wasGivenArguments(drawn, true)...))
	}
}

// ask asks s, for each column, whether a client may have written, as an explicit value, an id that the sidecar has
// allocated for the transaction. It does not wait, and keeps the queries in d.asked. It skips a session that was sent
// no write. Call it after the transaction's last write in s.
func (d *allocatedIDs) ask(s *Session) {
	if !s.effects.Has(bind.Writes) {
		return
	}
	for _, drawn := range d.unprobed {
		d.asked = append(d.asked, explicitIDQuery{s, s.Ask(wasGivenStatement, wasGivenArguments(drawn, false)...)})
	}
}

// check evaluates the shards' answers on whether a client may have written an allocated id as an explicit value. If a
// shard has answered yes, it searches for duplicates of the ids written there, and returns a unique violation if it
// finds one. That search waits for the shards, and may also fail with a retryable error. check empties d.asked. The
// sessions must have given all answers without an error.
func (d *allocatedIDs) check(tx *Transaction) error {
	var shards []string
	for _, a := range d.asked {
		// A query without an answer was skipped by a stopped commit, and has been sent again.
		if a.given.Done && wire.IsTrue(a.given.Rows[0][0]) && !slices.Contains(shards, a.session.Shard()) {
			shards = append(shards, a.session.Shard())
		}
	}
	if d.asked = nil; len(shards) == 0 {
		return nil
	}
	check := unique.Check{
		Scope: tx.m.uniques().Survey(tx.m.topology()), Caller: &uniqueCaller{tx: tx, began: tx.m.now()},
		Final: true, Patience: copyYieldTimeout, Drawn: d.unprobed,
	}
	err := check.Recall(shards)
	if violation, ok := errors.AsType[*unique.Violation](err); ok {
		return writeError(violation, tx.current.maySee(violation))
	}
	if yield, ok := errors.AsType[*unique.Yield](err); ok {
		return errYielded(yield)
	}
	if moved, ok := errors.AsType[*unique.MovedError](err); ok {
		return sqlerr.Conflict(moved.Shard, "%s", moved.Reason)
	}
	return err
}

// checkNow checks the allocated ids for duplicates at once, in a round trip of its own, and not as part of the commit.
func (d *allocatedIDs) checkNow(tx *Transaction) error {
	if len(d.unprobed) == 0 {
		return nil
	}
	for _, s := range tx.sessions() {
		tx.replayed.replay(s)
		d.ask(s)
	}
	if err := settleAll(tx.sessions()); err != nil {
		return err
	}
	return d.check(tx)
}
