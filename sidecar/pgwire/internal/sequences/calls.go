package sequences

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file rewrites a statement's calls of currval and lastval, so that they return the client's last values.

// lastValuesFix is the hint of the errors that refuse a call of currval or lastval.
const lastValuesFix = "Read the id with INSERT ... RETURNING, and pass it as a parameter."

// errValueInCode refuses a call of currval or lastval that the sidecar cannot rewrite, and whose value the session
// lacks.
var errValueInCode = sqlerr.Refuse(sqlerr.NotSupported, lastValuesFix,
	"currval and lastval in a function, a default, a cursor or PREPARE do not know the ids that the sidecar has drawn, "+
		"or that the client has drawn in another pooled session")

// AllInSession reports whether the sidecar holds none of the client's values for currval and lastval, so that a
// statement on the home shard can call currval and lastval unchanged. Call it after Gather.
func (q *Client) AllInSession() bool { return q.values.empty() }

// ReplaceCalls returns text with its calls of currval and lastval rewritten, so that they also know the last values
// that the sidecar holds. The statement must run in the client's session on the home shard. backslashes is true if
// backslashes are escapes in its string literals. Call ReplaceCalls after Gather.
func (q *Client) ReplaceCalls(text []byte, backslashes bool) []byte {
	calls, expressions := q.callsOf(text, backslashes)
	return replaceCalls(text, calls, expressions)
}

// EvaluateCalls returns text with its calls of currval and lastval replaced by constants, so that the statement can run
// on any shard. It computes them in home, the client's session on the home shard, which takes a round trip. It refuses
// a call whose argument is computed, or whose value the statement itself may change by allocating from the sequences in
// draws. backslashes is true if backslashes are escapes in string literals. Call EvaluateCalls after Gather.
func (q *Client) EvaluateCalls(home *Session, text []byte, backslashes bool, draws *bind.Draws) ([]byte, error) {
	calls, expressions := q.callsOf(text, backslashes)
	if err := evaluateCalls(home, text, calls, expressions, draws); err != nil {
		return nil, err
	}
	return replaceCalls(text, calls, expressions), nil
}

// callsOf returns the calls of currval and lastval in text, and for each the expression that replaces it on the home
// shard. backslashes is true if backslashes are escapes in string literals.
func (q *Client) callsOf(text []byte, backslashes bool) (calls []plan.SequenceCall, expressions []string) {
	for _, call := range plan.SequenceCalls(text, backslashes) {
		if call.Function == "currval" || call.Function == "lastval" {
			calls = append(calls, call)
			expressions = append(expressions, q.values.call(call, text))
		}
	}
	return calls, expressions
}

// call returns the SQL expression that replaces one call of currval or lastval in text on the home shard. The
// expression has the values of v as arguments.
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

// replaceCalls returns a copy of text in which each call is replaced by the expression with the same index.
func replaceCalls(text []byte, calls []plan.SequenceCall, expressions []string) (sql []byte) {
	from := 0
	for i, call := range calls {
		sql = append(sql, text[from:call.Start]...)
		sql = append(sql, expressions[i]...)
		from = call.Close + 1
	}
	return append(sql, text[from:]...)
}

// evaluateCalls computes the expressions in the session home, and overwrites each with its value as a constant. The
// statement can then run on any shard, and be routed by those values.
func evaluateCalls(home *Session, text []byte, calls []plan.SequenceCall, expressions []string, draws *bind.Draws) error {
	var list []string
	for i, call := range calls {
		if !call.Constant {
			return sqlerr.Refuse(sqlerr.NotSupported, "Name the sequence by a literal. "+lastValuesFix,
				"the statement uses a sharded table, and computes the argument of %s", call.Function)
		}
		sequence := cmp.Or(strings.TrimSpace(string(text[call.Open+1:call.Close])), "0")
		list = append(list, expressions[i], "("+sequence+"\n)::pg_catalog.regclass")
	}
	answer := home.Ask(&wire.Statement{SQL: []byte("select " + strings.Join(list, ", "))})
	if err := home.Await(); err != nil {
		return err
	}
	for i, call := range calls {
		number := answer.Rows[0][2*i]
		sequence := answer.Rows[0][2*i+1]
		if number == nil {
			expressions[i] = "null::pg_catalog.int8"
		} else if (call.Function == "lastval" && !draws.None()) || draws.Has(binary.BigEndian.Uint32(sequence)) {
			return sqlerr.Refuse(sqlerr.NotSupported, lastValuesFix,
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

// ExplainUndefined replaces the server's error that currval or lastval is not yet defined by a refusal, if the client
// has values for them that its session home lacks. That concerns the calls which the sidecar could not rewrite. It
// returns any other error unchanged.
func (q *Client) ExplainUndefined(home *Session, pg *pgconn.PgError) *pgconn.PgError {
	if pg.Routine != "lastval" && pg.Routine != "currval_oid" {
		return pg
	}
	q.takeArrived()
	if !q.hasValuesElsewhere(home) {
		return pg
	}
	refusal := *errValueInCode
	refusal.Where = pg.Where
	return &refusal
}
