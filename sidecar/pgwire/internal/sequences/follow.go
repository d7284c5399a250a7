package sequences

import (
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file notes what each statement may do to its client's last values.

// Statement describes a statement that is about to be sent, for Client.Follow.
type Statement struct {
	// Statement is the client's statement, with its text and its plan.
	*exec.Statement
	// Method is how the statement runs on several shards, such as split by the shard keys of its rows. plan.NoMethod
	// means that one session runs it as it is.
	Method plan.Method
	// Draws lists the sequences from which the statement may allocate, as DrawsOf returns them. It may be nil.
	Draws *bind.Draws
	// OnHome is true if the statement's session is on the home shard.
	OnHome bool
	// Unbound is true if the sidecar's copy of the system catalogs may be wrong about what the statement's names refer
	// to, because the transaction may have run DDL or changed the search path.
	Unbound bool
	// Portal is true if the statement is bound to a portal, between whose executions other statements may run.
	Portal bool
	// Written names the tables that the statement writes, as schema.table (see plan.Reach).
	Written []string
	// Schema is the sidecar's copy of the system catalogs, which tells the triggers of the written tables. It is no
	// newer than the copy by which the statement was routed, and may be nil.
	Schema *bind.Schema
}

// DrawsOf returns the sequences from which st may allocate: those in found, which routing has found in defaults and
// other code, and those that st itself passes to functions such as nextval. found, schema and the result may be nil.
func DrawsOf(st *exec.Statement, found *bind.Draws, schema *bind.Schema, dialect *exec.Dialect) *bind.Draws {
	if !st.Plan.Effects.Has(bind.Traces) || st.Plan.Effects.Has(bind.Prepares) || !st.Is(plan.Query) {
		return found
	}
	all := *cmp.Or(found, &bind.Draws{})
	for _, call := range plan.SequenceCalls(st.Scanned.Text, dialect.Backslashes) {
		var sequence uint32
		if schema != nil && call.Constant {
			sequence = schema.Sequence(dialect.SearchPath, call.Sequence)
		}
		switch {
		case sequence != 0 && (call.Function == "currval" || slices.Contains(all.Others, sequence)):
		case sequence != 0:
			all.Others = append(slices.Clip(all.Others), sequence)
		case call.Function == "nextval" || call.Function == "setval" || !call.Constant:
			all.Any = true
		}
	}
	return &all
}

// Follow records which sequences st may advance, so that currval and lastval stay right. Call it before sending each
// statement to s. It may first send s statements that read and clear outdated values of those functions. If st is
// DISCARD SEQUENCES on the home shard, Follow forgets the client's values outside s.
//
// If s lacks the client's latest values, currval and lastval fail inside functions and triggers. Follow refuses a
// statement on the home shard whose code might catch that error, and so hide it, unless st may itself allocate.
func (q *Client) Follow(s *Session, st Statement) error {
	draws := st.Draws
	effects := st.Plan.Effects
	mayDraw := st.Plan.Kind == plan.Query && effects.Has(bind.Writes|bind.Traces) && st.Method == plan.NoMethod
	if st.OnHome && (st.Plan.DrawsUnseen() || (st.Unbound && mayDraw)) {
		draws = &bind.Draws{Any: true}
	}
	if effects.Has(bind.UsesCursor) && !st.OnHome {
		q.resumeIn(s, false)
	}
	q.BeginStatement(draws)
	q.running = st.Statement
	q.setsSequence = q.setsSequence || st.Plan.Calls("setval")
	if !draws.None() {
		held := effects.Has(bind.DeclaresCursor) && effects.Has(bind.SessionState)
		// Resume is not called when a portal on several shards continues.
		scattered := st.Portal && st.Method == plan.Scatter
		suspends := st.Portal || effects.Has(bind.DeclaresCursor)
		if suspends && !slices.Contains(q.portalSessions, s) {
			q.portalSessions = append(q.portalSessions, s)
		}
		q.mayAllocateLate = q.mayAllocateLate || held || scattered || (draws.Defers && draws.ByCode)
	}
	switch {
	case st.Plan.DiscardsSequences() && st.OnHome:
		q.discard(q.inSession(s))
	case draws == nil:
		if st.OnHome && st.Plan.ReadsLastValues() {
			q.keepLatest(s)
		}
	case !st.OnHome:
		q.values.markRemoteUnknown(draws)
	case draws.Catches && draws.None() && (q.hasValuesElsewhere(s) || q.isOutdated(s)):
		return errValueInCode
	default:
		q.followOnHome(s, st, draws)
	}
	seesAllDraws := st.OnHome && st.Method == plan.NoMethod && q.inSession(s) != nil && !q.isOutdated(s)
	if !seesAllDraws && st.Schema != nil {
		q.values.beginWrites(st.Schema, st.Written)
	}
	return nil
}

// Resume records that a portal in s continues. If other statements have run in between, the sequence values that the
// portal allocates are later than theirs, which matters for currval and lastval. st is the portal's statement, or nil
// for a cursor, and onHome is true if s is on the home shard. Call Resume before each Execute.
func (q *Client) Resume(s *Session, st *exec.Statement, onHome bool) {
	interrupted := st == nil || st != q.running
	q.running = st
	if interrupted {
		q.resumeIn(s, onHome)
	}
}

// resumeIn records that a portal or a cursor in s may allocate from any sequence, if s has one that allocates at all.
// onHome is true if s is on the home shard. On another shard the client's values for currval and lastval become
// unknown.
func (q *Client) resumeIn(s *Session, onHome bool) {
	switch unknown := (&bind.Draws{Any: true}); {
	case !slices.Contains(q.portalSessions, s):
	case onHome:
		q.keepLatest(s)
		q.open(s).include(unknown)
	default:
		q.values.markRemoteUnknown(unknown)
	}
}

// isOutdated reports whether the client has values for currval and lastval in s, and may have later ones elsewhere.
func (q *Client) isOutdated(s *Session) bool {
	return q.inSession(s) != nil && s.values.at != q.values.clock
}

// followOnHome is the part of Follow for a statement whose session s is on the home shard. It clears outdated values of
// currval and lastval from s, and records from which of the sequences in draws s itself may allocate. If the
// statement's code may allocate on other shards too, the values for those sequences become unknown.
func (q *Client) followOnHome(s *Session, st Statement, draws *bind.Draws) {
	inSession := *draws
	if st.Method == plan.Insert || st.Method == plan.Copy {
		inSession.Sharded = nil
	}
	if inSession.None() && !draws.Reads && !st.Plan.ReadsLastValues() {
		return
	}
	q.keepLatest(s)
	if !inSession.None() {
		v := q.open(s)
		v.include(&inSession)
		if draws.ByCode || st.Plan.Calls("setval") {
			q.values.setAt = v.at
		}
	}
	if draws.ByCode && st.Method != plan.NoMethod && st.Method != plan.Reference {
		q.values.markRemoteUnknown(draws)
	}
}
