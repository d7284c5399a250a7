package txn

import (
	"encoding/binary"
	"fmt"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction in the round trip of its last statement, or of the client's COMMIT. Most transactions
// change no cached row, but only the shard can know. So the sidecar sends
//
//	savepoint; select ringside.gate(...); commit
//
// under one Sync. If the gate fails, the server skips COMMIT, and the committer goes on from the savepoint.

const (
	// gateAge is how much of recheckAfter may pass on the sidecar, and how much on the shard, between an ownership
	// check and a COMMIT that no second check precedes.
	gateAge = recheckAfter / 2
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

// gateFacts are what decides whether COMMIT can be sent at once.
type gateFacts struct {
	effects  bind.Effects  // of the transaction
	reported bool          // the shard has told of changed cached rows
	running  bool          // the last statement has not been answered
	avoided  bool          // see avoidGateFor
	checkAge time.Duration // of the ownership check that no second one has followed
	bare     bool          // the cluster has one shard, no placed or cached table, and no keyspace
}

// commitWay is how a transaction commits in one session.
type commitWay uint8

const (
	afterPreparing commitWay = iota // the sidecar sees the shard's report, and then sends COMMIT
	throughGate
	plainly // no report can concern the sidecar
)

func (f gateFacts) way() commitWay {
	switch writes := f.effects.Has(bind.Writes); {
	case f.reported, f.effects.Has(bind.Alters), f.running && f.checkAge > gateAge:
		return afterPreparing
	case f.running && (!writes || f.effects.Has(bind.CopyIn)): // a read may yet report rows, and a load takes long
		return afterPreparing
	case !writes, f.bare:
		return plainly
	case f.running && f.avoided:
		return afterPreparing
	}
	return throughGate
}

// wayOf decides for the session that commits a transaction's changes.
func (x committer) wayOf(s *Session) commitWay {
	m, now := x.m, x.m.now()
	if s.Failed() || s.Lost() != nil || x.c.task.Interrupted() != nil || m.deps.GateSQL == nil {
		return afterPreparing
	}
	f := gateFacts{
		effects: x.effects, reported: s.hasReported(), running: s.Busy(),
		avoided: now.Before(m.gates.avoided[x.last].until),
		bare:    len(m.deps.Keyspaces.Keyspaces()) == 0 && !needsSchema(m.topology()) && !m.topology().CachesResults(),
	}
	if checked := x.c.batch.checked; !checked.IsZero() {
		f.checkAge = now.Sub(checked)
	}
	return f.way()
}

// commitAtOnce sends COMMIT behind whatever the session is running. stopped says that the gate has kept the transaction
// open, and that undoGateSQL must precede what the session is sent next.
func (x committer) commitAtOnce(s *Session, way commitWay) (stopped bool, err error) {
	var gateEnd backend.Position
	running := s.Busy()
	if way == throughGate {
		s.Post(gateSavepointStatement, wire.NoArguments)
		s.gate.from, s.gate.open = s.Next(), true
		x.ids.joinGate(s)
		s.Post(x.m.gates.statement(s.Shard(), x.m.deps.GateSQL(s.Shard())), x.gateArguments(running))
		if gateEnd = s.Next(); x.reliesOnReads(s) {
			s.sendRecheck()
		}
	}
	commit := s.Next()
	s.TakeTag()
	switch s.unconfirmed = false; {
	case s.Failed(): // sendRecheck has
	case way == throughGate:
		s.Post(commitStatement, wire.NoArguments)
	default:
		backend.Query(s.Backend, "commit", backend.Discard)
	}
	committed := s.Next()
	if len(x.others) == 0 && committed > commit {
		x.sendSurvey(s)
	}
	err = s.Settle()
	fault, gate := s.Fault(), s.gate
	s.gate = gateRun{}
	switch {
	case err == nil && s.TakeTag() == "ROLLBACK":
		err = sqlerr.ErrFailedTransaction
	case err == nil, committed > commit && fault.At >= committed: // the end of the transaction repeats the survey
		err = x.afterCommit(s)
	case s.Lost() != nil && committed > commit && (!fault.Told || fault.At >= commit):
		x.c.batch.Unmark()
		err = fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, s.Lost())
	case s.Lost() == nil && fault.At >= gate.from && fault.At < gateEnd && x.mayPassWithoutGate(err):
		if running {
			x.m.gates.avoid(x.last, x.m.now(), nil)
		}
		return true, nil // the deferred triggers fire again, with their notices
	default:
		err = x.explainRefusal(s, err)
	}
	if len(gate.notices) > 0 {
		x.c.batch.Out.Pass(gate.notices)
	}
	return false, err
}

// gateRun is a gate that a session has been sent.
type gateRun struct {
	open    bool
	from    backend.Position
	notices []byte // of the deferred triggers, held until it is known that these do not fire again
}

// gateArguments returns max_age and policies of ringside.gate.
func (x committer) gateArguments(running bool) []byte {
	var age [4]byte
	var policies [1]byte
	spread := !x.m.topology().HomeOwnsAll()
	if running && (spread || !x.c.batch.checked.IsZero()) {
		binary.BigEndian.PutUint32(age[:], uint32(gateAge.Milliseconds()))
	}
	if running && spread {
		policies[0] = 1
	}
	scratch := &x.c.batch.router.scratch
	*scratch = wire.AppendBinaryArguments((*scratch)[:0], age[:], policies[:])
	return *scratch
}

// mayPassWithoutGate reports whether the commit goes on after an error in the gate. It does after nearly any, so that
// the client gets an error of its deferred triggers as COMMIT would give it, and not from within ringside's function.
// The exceptions would wait as long again, or would hide a deadlock that the server has broken.
func (x committer) mayPassWithoutGate(err error) bool {
	state := sqlerr.StateOf(err)
	return x.c.task.Interrupted() == nil && !sqlerr.IsConflict(err) &&
		state != sqlerr.LockNotAvailable && state != sqlerr.Deadlock
}

// afterCommit follows a COMMIT that the sidecar has not been able to hold back.
func (x committer) afterCommit(s *Session) (err error) {
	x.c.batch.Unmark()
	x.survey.due = true
	if s.hasReported() { // COMMIT itself has written, for a held cursor, or a function has reset the shard's count
		err = x.invalidateCommitted(s)
	}
	if unconfirmed := s.takeUnconfirmed(); unconfirmed != nil { // a request to cancel has come too late
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, unconfirmed)
	}
	return err
}
