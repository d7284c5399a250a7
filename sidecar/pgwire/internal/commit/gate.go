package commit

import (
	"encoding/binary"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction in the round trip of its last statement, or of the client's COMMIT. Most transactions
// change no cached row, but only the shard can know. So the sidecar sends
//
//	savepoint; select ringside.gate(...); commit
//
// under one Sync. If the gate fails, the server skips COMMIT, and the commit goes on from the savepoint.

const (
	// avoidGateFor is how long a statement goes without the gate after one of its shape was stopped there, or has
	// changed cached rows. A gate that fails costs a round trip.
	avoidGateFor = time.Minute
	// maxAvoided bounds the shapes that do.
	maxAvoided = 4096

	undoGateSQL = "rollback to savepoint ringside_gate; "
)

var (
	gateSavepointStatement = wire.Own("savepoint ringside_gate")
	commitStatement        = wire.Own("commit")
)

// gates is what all transactions know of the gate.
type gates struct {
	byShard map[string]*wire.Statement
	avoided map[*plan.Statement]avoided
}

// avoided is a shape that goes without the gate.
type avoided struct {
	until  time.Time
	places []keyPlace // of the keys that it has last reported
}

// statement returns the gate of a shard, whose text follows the keyspaces.
func (g *gates) statement(shard, sql string) *wire.Statement {
	if st := g.byShard[shard]; st != nil && string(st.SQL) == sql {
		return st
	}
	if g.byShard == nil {
		g.byShard = map[string]*wire.Statement{}
	}
	g.byShard[shard] = wire.Own(sql)
	return g.byShard[shard]
}

func (g *gates) avoid(st *plan.Statement, now time.Time, places []keyPlace) {
	if st == nil || !st.Cacheable {
		return
	}
	if g.avoided == nil || len(g.avoided) >= maxAvoided {
		g.avoided = map[*plan.Statement]avoided{}
	}
	g.avoided[st] = avoided{until: now.Add(avoidGateFor), places: places}
}

// commitAtOnce sends COMMIT behind whatever the session is running. stopped says that the gate has kept the transaction
// open, and that undoGateSQL must precede what the session is sent next.
func (r *run) commitAtOnce(b *Branch, way Way) (stopped bool, err error) {
	var gateEnd backend.Position
	running := b.Busy()
	if way == ThroughGate {
		b.Post(gateSavepointStatement, wire.NoArguments)
		b.gate.from, b.gate.open = b.Next(), true
		b.AskDrawnIDs(true)
		b.Post(r.gates.statement(b.Shard(), r.deps.GateSQL(b.Shard())), r.gateArguments(running))
		gateEnd = b.Next()
		if r.reliesOnReads(b) {
			b.SendRecheck()
		}
	}
	commit := b.Next()
	b.TakeTag()
	b.unconfirmed = false
	switch {
	case b.Failed(): // SendRecheck has failed it
	case way == ThroughGate:
		b.Post(commitStatement, wire.NoArguments)
	default:
		backend.Query(b.Backend, "commit", backend.Discard)
	}
	committed := b.Next()
	sent := committed > commit
	if len(r.Branches) == 1 && sent {
		b.SendAfterCommit()
	}
	err = b.Settle()
	fault, gate := b.Fault(), b.gate
	b.gate = gateRun{}
	failedInGate := fault.At >= gate.from && fault.At < gateEnd
	skippedCommit := fault.Told && fault.At < commit
	switch {
	case err == nil && b.TakeTag() == "ROLLBACK":
		err = sqlerr.ErrFailedTransaction
	case err == nil, sent && fault.At >= committed: // only a statement of SendAfterCommit has failed
		err = r.afterCommit(b)
	case b.Lost() != nil && sent && !skippedCommit:
		r.result.Final = true
		err = outcomeUnknown(b.Lost())
	case b.Lost() == nil && failedInGate && r.mayPassWithoutGate(err):
		if running {
			r.gates.avoid(r.Last, r.deps.Runner.Now(), nil)
		}
		return true, nil // the deferred triggers fire again, with their notices
	default:
		err = r.refused(b, err)
	}
	r.result.Notices = gate.notices
	return false, err
}

// gateRun is a gate that a session has been sent.
type gateRun struct {
	open    bool
	from    backend.Position
	notices []byte // of the deferred triggers, held until it is known that these do not fire again
}

// InGate reports whether the session has been sent a gate, and with it a COMMIT that the sidecar cannot hold back.
func (s *State) InGate() bool { return s.gate.open }

// HoldNotice takes a notice for the client that has come with the answer to the message at a position. It reports
// whether the notice is a gate's, which Result.Notices will have if the client is to get it.
func (s *State) HoldNotice(m wire.Message, at backend.Position) bool {
	if !s.gate.open || at < s.gate.from || len(s.gate.notices) >= wire.MaxSpare {
		return false
	}
	s.gate.notices = append(s.gate.notices, m...)
	return true
}

// gateArguments returns max_age and policies of ringside.gate.
func (r *run) gateArguments(running bool) []byte {
	var age [4]byte
	var policies [1]byte
	if running && (r.Spread || !r.Checked.IsZero()) {
		binary.BigEndian.PutUint32(age[:], uint32(r.cfg.GateAge.Milliseconds()))
	}
	if running && r.Spread {
		policies[0] = 1
	}
	r.scratch = wire.AppendBinaryArguments(r.scratch[:0], age[:], policies[:])
	return r.scratch
}

// mayPassWithoutGate reports whether the commit goes on after an error in the gate. It does after nearly any, so that
// the client gets an error of its deferred triggers as COMMIT would give it, and not from within ringside's function.
// The exceptions would wait as long again, or would hide a deadlock that the server has broken.
func (r *run) mayPassWithoutGate(err error) bool {
	state := sqlerr.StateOf(err)
	return r.Task.Interrupted() == nil && !sqlerr.IsConflict(err) &&
		state != sqlerr.LockNotAvailable && state != sqlerr.Deadlock
}

// afterCommit follows a COMMIT that the sidecar has not been able to hold back.
func (r *run) afterCommit(b *Branch) (err error) {
	r.result.Final = true
	r.result.AtOnce = true
	if b.HasReported() { // COMMIT itself has written, for a held cursor, or a function has reset the shard's count
		err = r.invalidateCommitted(b)
	}
	if unconfirmed := b.takeUnconfirmed(); unconfirmed != nil { // a request to cancel has come too late
		return outcomeUnknown(unconfirmed)
	}
	return err
}
