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

var wasGivenStatement = wire.Own(origin.WasGivenSQL)

// drawnIDs are the ids that a transaction has written without a probe. In a round trip that the commit takes anyway,
// each shard tells whether a client may have given one of them since its draw. unique.IDs has the protocol.
type drawnIDs struct {
	unprobed []unique.Drawn
	// inSession says that the client's own session has drawn ids, without the bounds that the sidecar's draws read.
	inSession bool
	asked     []askedMark
}

type askedMark struct {
	session *Session
	given   *backend.Answer
}

func (d *drawnIDs) note(drawn unique.Drawn) {
	i := slices.IndexFunc(d.unprobed, func(u unique.Drawn) bool { return u.Column == drawn.Column })
	if i < 0 {
		d.unprobed = append(d.unprobed, drawn)
	} else if drawn.Lowest < d.unprobed[i].Lowest {
		d.unprobed[i] = drawn
	}
}

func wasGivenArguments(drawn unique.Drawn, stops bool) [][]byte {
	return [][]byte{[]byte(drawn.Table), []byte(drawn.Name), wire.Int8(drawn.Lowest), wire.Bool(stops)}
}

// joinChecks follows the savepoint of a commit's checks. If it stops the commit, ask must follow.
func (d *drawnIDs) joinChecks(s *Session) {
	for _, drawn := range d.unprobed {
		s.Post(wasGivenStatement, wire.BinaryArguments(wasGivenArguments(drawn, true)...))
	}
}

// ask follows the transaction's last write in a session.
func (d *drawnIDs) ask(s *Session) {
	if !s.effects.Has(bind.Writes) {
		return
	}
	for _, drawn := range d.unprobed {
		d.asked = append(d.asked, askedMark{s, s.Ask(wasGivenStatement, wasGivenArguments(drawn, false)...)})
	}
}

// check probes the rows of the shards that have answered yes. The sessions must have settled without an error.
func (d *drawnIDs) check(tx *Transaction) error {
	var shards []string
	for _, a := range d.asked {
		// A question that a stopped commit has skipped was asked again.
		if a.given.Done && wire.IsTrue(a.given.Rows[0][0]) && !slices.Contains(shards, a.session.Shard()) {
			shards = append(shards, a.session.Shard())
		}
	}
	if d.asked = nil; len(shards) == 0 {
		return nil
	}
	check := unique.Check{
		Scope: tx.m.uniques().Survey(tx.m.topology()), Caller: &uniqueCaller{tx: tx, began: tx.m.now()},
		Final: true, Patience: copyPatience, Drawn: d.unprobed,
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

// checkNow is ask and check in a round trip of their own.
func (d *drawnIDs) checkNow(tx *Transaction) error {
	if len(d.unprobed) == 0 {
		return nil
	}
	for _, s := range tx.sessions() {
		tx.prelude.replay(s)
		d.ask(s)
	}
	if err := settleAll(tx.sessions()); err != nil {
		return err
	}
	return d.check(tx)
}
