package sequences

import (
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file notes what each statement may do to its client's values.

// Statement is one that is about to be sent.
type Statement struct {
	*exec.Statement
	Method plan.Method
	Draws  *bind.Draws // by DrawsOf
	OnHome bool        // its session is on the home shard
	// Unbound says that the schema may not tell what its names stand for, after DDL or a change of the search path.
	Unbound bool
	Portal  bool         // it is bound to one that other statements may interrupt
	Written []string     // as in plan.Reach
	Schema  *bind.Schema // at least as old as that of its route; may be nil
}

// DrawsOf adds a statement's own calls to the draws that its route has found. found, schema and the result may be nil.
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

// Follow precedes each statement.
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
	q.DrawFor(draws)
	q.running = st.Statement
	q.setsSequence = q.setsSequence || st.Plan.Calls("setval")
	if !draws.None() {
		held := effects.Has(bind.DeclaresCursor) && effects.Has(bind.SessionState)
		// Resume is not told when a portal on several shards goes on.
		scattered := st.Portal && st.Method == plan.Scatter
		suspends := st.Portal || effects.Has(bind.DeclaresCursor)
		if suspends && !slices.Contains(q.drawingPortals, s) {
			q.drawingPortals = append(q.drawingPortals, s)
		}
		q.drawsLate = q.drawsLate || held || scattered || (draws.Defers && draws.ByCode)
	}
	switch {
	case st.Plan.DiscardsSequences() && st.OnHome:
		q.discard(q.inSession(s))
	case draws == nil:
		if st.OnHome && st.Plan.ReadsLastValues() {
			q.keepLatest(s)
		}
	case !st.OnHome:
		q.values.loseDraws(draws)
	case draws.Catches && draws.None() && (q.elsewhere(s) || q.isOutdated(s)):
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

// Resume precedes each Execute of a portal in s, whose statement is nil for a cursor. If other statements have run
// since Follow, the portal's draws are later than theirs.
func (q *Client) Resume(s *Session, st *exec.Statement, onHome bool) {
	interrupted := st == nil || st != q.running
	q.running = st
	if interrupted {
		q.resumeIn(s, onHome)
	}
}

func (q *Client) resumeIn(s *Session, onHome bool) {
	switch unknown := (&bind.Draws{Any: true}); {
	case !slices.Contains(q.drawingPortals, s):
	case onHome:
		q.keepLatest(s)
		q.open(s).include(unknown)
	default:
		q.values.loseDraws(unknown)
	}
}

// isOutdated reports whether the client has values in s, and later ones elsewhere.
func (q *Client) isOutdated(s *Session) bool {
	return q.inSession(s) != nil && s.values.at != q.values.clock
}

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
		q.values.loseDraws(draws)
	}
}
