package rehearsal

import (
	"fmt"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/sidecar/admin"
)

// arrayKeys is how many elements an array is taken to have.
const arrayKeys = 4

// statement is a query that is ready to be routed.
type statement struct {
	text    syntax.Scanned
	plan    *plan.Statement
	params  bind.Params
	session bind.Session

	shape string
	calls uint64
	// scatters spares most layouts the planning of a scatter. It is by the placements of the statement's tables.
	scatters map[string]scatterPlan
}

// newStatement gives the stand-ins of a form values that are keys of any type. It returns nil unless the form parses.
func newStatement(f admin.StatementForm) *statement {
	var form syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(f.Text), &form); err != nil {
		return nil
	}
	var sql []byte
	var copied int32
	for _, l := range form.Literals {
		if l.Kind == syntax.StringLiteral {
			n, _ := strconv.Atoi(string(form.Text[l.Start+1 : l.End-1])) // a form has only digits there
			sql, copied = append(append(sql, form.Text[copied:l.Start]...), "'"+value(n)+"'"...), l.End
		}
	}
	var values [][]byte
	var elements []string
	for n := 1; n <= syntax.FormList; n++ {
		values, elements = append(values, []byte(value(n))), append(elements, value(n))
	}
	values = append(values, []byte("{"+strings.Join(elements[:arrayKeys], ",")+"}"))
	st := analyze(append(sql, form.Text[copied:]...), values, bind.Session{SearchPath: f.SearchPath, UTF8: true})
	if st != nil {
		st.shape, st.calls = string(form.AppendNormalized(nil)), f.Calls
	}
	return st
}

// value returns a text that is an integer and a uuid alike.
func value(n int) string { return fmt.Sprintf("%032d", n) }

// analyze returns nil unless sql is a query.
func analyze(sql []byte, values [][]byte, session bind.Session) *statement {
	st := &statement{
		params: bind.Params{Types: make([]uint32, len(values)), Values: values}, session: session,
		scatters: map[string]scatterPlan{},
	}
	if _, err := new(syntax.Scanner).Next(sql, &st.text); err != nil || len(st.text.Text) == 0 {
		return nil
	}
	if st.plan = plan.Analyze(&st.text); st.plan.Unparsed || st.plan.Kind != plan.Query {
		return nil
	}
	return st
}
