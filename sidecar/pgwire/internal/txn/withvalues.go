package txn

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file gives statements the client's values for currval and lastval. lastvalues.go has the whole design.

const cureOfLastValues = "Read the id with INSERT ... RETURNING, and pass it as a parameter."

var errValueInCode = sqlerr.Refuse(sqlerr.NotSupported, cureOfLastValues,
	"currval and lastval in a function, a default, a cursor or PREPARE do not know the ids that the sidecar has drawn, "+
		"or that the client has drawn in another pooled session")

// WithLastValues returns a statement whose calls of currval and lastval give what one server would. b is its Bind, or
// nil for a Query. Any other statement is returned as it is.
func (r *Router) WithLastValues(st *exec.Statement, b *wire.Binding) (*exec.Statement, error) {
	c, text, params := r.c, st.Scanned.Text, &NoParams
	if !st.Plan.ReadsLastValues() || !plan.RunsAtOnce(text, c.dialect.Backslashes) {
		return st, nil
	}
	tx, home := c.Transaction(), c.m.topology().Home()
	named := cmp.Or(string(st.Scanned.Hint.Shard), tx.standingOverride().Shard, home)
	if named != home || tx.Usable() != nil { // the client means that shard's own sequences
		return st, nil
	}
	if b != nil {
		params = &b.Params
	}
	p, err := r.Locate(st, params)
	if err != nil && sqlerr.StateOf(err) != sqlerr.NotSupported {
		return nil, err
	}
	draws := r.draws(st)
	atHome := err == nil && p.Shard == home && (p.Method == plan.NoMethod || p.Method == plan.Reference)
	if err := tx.shareSnapshot(st.Plan, p); err != nil {
		return nil, err
	}
	s, err := tx.Attach(home)
	if err == nil {
		err = c.sequences.gather(s)
	}
	if err != nil {
		return nil, err
	}
	if atHome && !draws.None() || c.batch.Block || !c.batch.Synced && !c.front.EndsBatch() {
		c.batch.Unmark() // a repetition would read what the first attempt has drawn afterwards
	}
	if atHome && c.sequences.values.empty() {
		return st, nil
	}

	calls := slices.DeleteFunc(plan.SequenceCalls(text, c.dialect.Backslashes), func(call plan.SequenceCall) bool {
		return call.Function != "currval" && call.Function != "lastval"
	})
	expressions := make([]string, len(calls))
	for i, call := range calls {
		expressions[i] = c.sequences.values.call(call, text)
	}
	filled := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	if atHome {
		filled.SQL = replaceCalls(text, calls, expressions)
	} else {
		if err := evaluateCalls(s, text, calls, expressions, draws); err != nil {
			return nil, err
		}
		var planned exec.Statement
		if _, err := r.Analyze(replaceCalls(text, calls, expressions), &planned); err != nil {
			return nil, err
		}
		filled.SQL, filled.Plan, filled.Scanned = planned.SQL, planned.Plan, planned.Scanned.Clone()
	}
	filled.Types, c.batch.Rewritten = st.ParameterTypes(), true
	return filled, nil
}

// call returns the expression that stands for a call on the home shard.
func (v *lastValues) call(call plan.SequenceCall, text []byte) string {
	arguments := text[call.Open+1 : call.Close]
	switch {
	case call.Function == "currval":
		return fmt.Sprintf("ringside.currval(%s, %s)", arguments, v.currvalArguments())
	case v.last.at == 0:
		return string(text[call.Start : call.Close+1])
	}
	return fmt.Sprintf("ringside.lastval(%s%s)", arguments, v.lastvalArguments())
}

func replaceCalls(text []byte, calls []plan.SequenceCall, expressions []string) (sql []byte) {
	from := 0
	for i, call := range calls {
		sql, from = append(append(sql, text[from:call.Start]...), expressions[i]...), call.Close+1
	}
	return append(sql, text[from:]...)
}

// evaluateCalls replaces the expressions by their values, so that the statement can run on any shard and by its keys.
func evaluateCalls(home *Session, text []byte, calls []plan.SequenceCall, expressions []string, draws *bind.Draws) error {
	var list []string
	for i, call := range calls {
		if !call.Constant {
			return sqlerr.Refuse(sqlerr.NotSupported, "Name the sequence by a literal. "+cureOfLastValues,
				"the statement uses a sharded table, and computes the argument of %s", call.Function)
		}
		sequence := cmp.Or(strings.TrimSpace(string(text[call.Open+1:call.Close])), "0")
		list = append(list, expressions[i], "("+sequence+"\n)::pg_catalog.regclass")
	}
	answer := home.Ask(&wire.Statement{SQL: []byte("select " + strings.Join(list, ", "))})
	home.client.batch.Rewritten = true
	if err := home.Await(); err != nil {
		return err
	}
	for i, call := range calls {
		number, sequence := answer.Rows[0][2*i], answer.Rows[0][2*i+1]
		if number == nil {
			expressions[i] = "null::pg_catalog.int8"
		} else if call.Function == "lastval" && !draws.None() || draws.Has(binary.BigEndian.Uint32(sequence)) {
			return sqlerr.Refuse(sqlerr.NotSupported, cureOfLastValues,
				"the statement uses a sharded table, and may itself change the value that it asks %s for", call.Function)
		} else if n := int64(binary.BigEndian.Uint64(number)); n < 0 {
			expressions[i] = fmt.Sprintf("(%d)::pg_catalog.int8", n)
		} else {
			expressions[i] = fmt.Sprintf("%d::pg_catalog.int8", n)
		}
		if call.InResult {
			expressions[i] = fmt.Sprintf("(select %s as %s)", expressions[i], call.Function)
		}
	}
	return nil
}

// draws returns what the last located statement may draw, or nil.
func (r *Router) draws(st *exec.Statement) *bind.Draws {
	c, found := r.c, r.route.Draws
	if !st.Plan.Effects.Has(bind.Traces) || st.Plan.Effects.Has(bind.Prepares) || !st.Is(plan.Query) {
		return found
	}
	all, schema := *cmp.Or(found, &bind.Draws{}), c.m.Schemas.Current(c.m.topology())
	for _, call := range plan.SequenceCalls(st.Scanned.Text, c.dialect.Backslashes) {
		var sequence uint32
		if schema != nil && call.Constant {
			sequence = schema.Sequence(c.dialect.SearchPath, call.Sequence)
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

// follow precedes each statement, and notes what it may do to the client's values.
func (q *sequences) follow(s *Session, st *exec.Statement, p exec.Placement) error {
	c := q.c
	draws, onHome := c.batch.router.draws(st), s.Shard() == c.m.topology().Home()
	if tx := c.tx; onHome && st.Is(plan.Query) && st.Plan.Effects.Has(bind.Writes|bind.Traces) &&
		(tx.ddl.ran || tx.ddl.possible || tx.settings.pathStale) && p.Method == plan.NoMethod {
		draws = &bind.Draws{Any: true} // the schema does not tell what its names stand for
	}
	if onHome && st.Plan.DrawsUnseen() {
		draws = &bind.Draws{Any: true}
	}
	if q.statement = draws; !draws.None() {
		held := st.Plan.Effects.Has(bind.DeclaresCursor) && st.Plan.Effects.Has(bind.SessionState)
		c.tx.drawsLate = c.tx.drawsLate || held || draws.Defers && draws.ByCode
	}
	switch {
	case st.Plan.DiscardsSequences() && onHome:
		q.discard(q.inSession(s))
	case draws == nil:
		if onHome && st.Plan.ReadsLastValues() {
			q.keepLatest(s)
		}
	case !onHome:
		q.values.loseDraws(draws)
	case draws.Catches && draws.None() && (q.elsewhere(s) || q.inSession(s) != nil && s.values.at != q.values.clock):
		return errValueInCode
	default:
		q.followOnHome(s, st, p, draws)
	}
	return nil
}

func (q *sequences) followOnHome(s *Session, st *exec.Statement, p exec.Placement, draws *bind.Draws) {
	inSession := *draws
	if p.Method == plan.Insert || p.Method == plan.Copy {
		inSession.Sharded = nil
	}
	if inSession.None() && !draws.Reads && !st.Plan.ReadsLastValues() {
		return
	}
	if q.keepLatest(s); !inSession.None() {
		v := q.open(s)
		if v.include(&inSession); draws.ByCode || st.Plan.Calls("setval") {
			q.values.setAt = v.at
		}
	}
	if draws.ByCode && p.Method != plan.NoMethod && p.Method != plan.Reference {
		q.values.loseDraws(draws)
	}
}

// explainUndefined returns the error for a call that the sidecar has not replaced, if the session only lacks the value.
func (s *Session) explainUndefined(pg *pgconn.PgError) *pgconn.PgError {
	if pg.Routine != "lastval" && pg.Routine != "currval_oid" || s.client == nil ||
		s.Shard() != s.m.topology().Home() {
		return pg
	}
	q := &s.client.sequences
	if q.takeArrived(); !q.elsewhere(s) {
		return pg
	}
	refusal := *errValueInCode
	refusal.Where = pg.Where
	return &refusal
}
