package sql

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/rig"
	"ringside/internal/sql/syntax"
)

// This file makes the other forms in which drivers send a statement. All must get the same verdict.

// A literal is a number or a string in a statement's text.
type literal struct {
	at   int
	text string
}

var literalText = regexp.MustCompile(`^(-?\d+(\.\d+)?(e\d+)?|'([^']|'')*')`)

// literalOf has no text unless the node is a literal.
func literalOf(sql string, n *ast.Node) literal {
	c := n.GetAConst()
	if c == nil || c.Location < 0 {
		return literal{}
	}
	return literal{int(c.Location), literalText.FindString(sql[c.Location:])}
}

// argument has the type that a server gives the literal.
func (l literal) argument() argument {
	if l.text[0] == '\'' {
		return argument{value: []byte(strings.ReplaceAll(l.text[1:len(l.text)-1], "''", "'"))}
	}
	a := argument{oid: pgtype.NumericOID, value: []byte(l.text)}
	if n, err := strconv.ParseInt(l.text, 10, 64); err == nil && n == int64(int32(n)) {
		a.oid = pgtype.Int4OID
	} else if err == nil {
		a.oid = pgtype.Int8OID
	}
	return a
}

// parametrizable returns the tree of a text, or nil unless that is one statement which can have parameters.
func parametrizable(sql string) *ast.Node {
	tree, _ := syntax.Parse(sql) // nil after an error
	switch tree.GetNode().(type) {
	case *ast.Node_SelectStmt, *ast.Node_InsertStmt, *ast.Node_UpdateStmt, *ast.Node_DeleteStmt, *ast.Node_MergeStmt,
		*ast.Node_ExplainStmt, *ast.Node_DeclareCursorStmt, *ast.Node_CreateTableAsStmt, *ast.Node_CallStmt:
		return tree
	}
	return nil
}

// valueLiterals leaves out the modifiers of types and the positions of columns.
func valueLiterals(sql string, tree *ast.Node) (found []literal) {
	var positions []*ast.Node
	syntax.Walk(tree, func(m syntax.Message) bool {
		switch n := m.(type) {
		case *ast.TypeName:
			return false
		case *ast.SortBy:
			positions = append(positions, n.Node)
		case *ast.GroupingSet:
			positions = append(positions, n.Content...)
		case *ast.SelectStmt:
			positions = slices.Concat(positions, n.GroupClause, n.DistinctClause)
		case *ast.Node:
			if slices.Contains(positions, n) {
				positions = append(positions, n.GetRowExpr().GetArgs()...)
			} else if l := literalOf(sql, n); l.text != "" && !slices.Contains(found, l) {
				found = append(found, l)
			}
		}
		return true
	})
	return found
}

func replaceLiterals(sql string, literals []literal, by func(literal) string) string {
	var b strings.Builder
	done := 0
	for _, l := range slices.SortedFunc(slices.Values(literals), func(a, b literal) int { return a.at - b.at }) {
		b.WriteString(sql[done:l.at] + by(l))
		done = l.at + len(l.text)
	}
	return b.String() + sql[done:]
}

func (s sample) parameters() (types []uint32, values [][]byte) {
	for _, a := range s.arguments {
		types, values = append(types, a.oid), append(values, a.value)
	}
	return types, values
}

// withParameters turns each literal into a parameter, if a bare server takes one in its place.
func (s sample) withParameters(server *client) sample {
	tree := parametrizable(s.sql)
	if tree == nil {
		return s
	}
	with := func(literals []literal) (form sample, code string) {
		form = s
		form.arguments = slices.Clone(s.arguments)
		form.sql = replaceLiterals(s.sql, literals, func(l literal) string {
			form.arguments = append(form.arguments, l.argument())
			return "$" + strconv.Itoa(len(form.arguments))
		})
		types, _ := form.parameters()
		_, err := server.PgConn().Prepare(server.t.Context(), "", form.sql, types)
		return form, sqlState(err)
	}
	all := valueLiterals(s.sql, tree)
	if form, code := with(all); code == "" {
		return form
	}
	var taken []literal
	best, want := with(nil)
	for _, l := range all {
		if form, code := with(append(taken, l)); code == want {
			best, taken = form, append(taken, l)
		}
	}
	return best
}

// withoutIDs has each INSERT of VALUES leave its column id to the default. Without a list that is the first column.
func withoutIDs(sql string, tree *ast.Node) string {
	var ids []literal
	syntax.Walk(tree, func(m syntax.Message) bool {
		insert, _ := m.(*ast.InsertStmt)
		for _, row := range insert.GetSelectStmt().GetSelectStmt().GetValuesLists() {
			for i, value := range row.GetList().GetItems() {
				isID := i+len(insert.Cols) == 0 || i < len(insert.Cols) && insert.Cols[i].GetResTarget().Name == "id"
				if l := literalOf(sql, value); isID && l.text != "" {
					ids = append(ids, l)
				}
			}
		}
		return true
	})
	return replaceLiterals(sql, ids, func(literal) string { return "default" })
}

// A formTrial runs statements, and rolls each back.
type formTrial struct {
	*client
	before, after string // run around the statement; the rows of after belong to the answer
	earlier       string // statements of the same transaction, each behind a semicolon
}

// A formAnswer has a command tag or an SQLSTATE as its verdict.
type formAnswer struct{ verdict, rows, message string }

func (f formTrial) run(s sample, d delivery) formAnswer {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), rig.Limit)
	defer cancel()
	conn, begin, undo := f.PgConn(), "begin", "rollback"
	switch conn.TxStatus() {
	case 'T':
		begin, undo = "savepoint form", "rollback to form; release form"
	case 'E':
		begin, undo = "", ""
	}
	if f.before != "" {
		f.exec(f.before)
	}
	f.exec(begin + f.earlier)
	types, values := s.parameters()
	result := &pgconn.Result{}
	switch {
	case d.named:
		rig.Must(f.t, conn.Deallocate(ctx, "form"))
		if _, result.Err = conn.Prepare(ctx, "form", s.sql, types); result.Err == nil {
			result = conn.ExecPrepared(ctx, "form", values, nil, nil).Read()
		}
	case d.extended:
		result = conn.ExecParams(ctx, s.sql, values, types, nil, nil).Read()
	default:
		var results []*pgconn.Result
		if results, result.Err = conn.Exec(ctx, s.sql).ReadAll(); result.Err == nil {
			result = results[0]
		}
	}
	if conn.IsClosed() {
		f.t.Fatalf("%s %v: %v", s.sql, s.arguments, result.Err)
	}
	defer f.exec(undo)
	if result.Err != nil {
		return formAnswer{verdict: sqlState(result.Err), message: result.Err.Error()}
	}
	var rows []string
	for _, row := range result.Rows {
		rows = append(rows, rowText(row))
	}
	if slices.Sort(rows); f.after != "" {
		rows = append(rows, f.exec(f.after))
	}
	return formAnswer{verdict: result.CommandTag.String(), rows: strings.Join(rows, "\n")}
}

var unnamedAndNamed = []delivery{{extended: true}, {extended: true, named: true}}

// sameVerdicts fails unless a statement has one verdict with literals and with parameters, and likewise without its
// ids. It returns the first of the two, or "" if the statement has no other form.
func (f formTrial) sameVerdicts(server *client, sql string) (verdict string) {
	f.t.Helper()
	tree := parametrizable(sql)
	if tree == nil {
		return ""
	}
	for _, text := range slices.Compact([]string{sql, withoutIDs(sql, tree)}) {
		s := sample{sql: text}
		want, form := f.run(s, delivery{}), s.withParameters(server)
		for _, d := range unnamedAndNamed {
			if got := f.run(form, d); got.verdict != want.verdict {
				f.t.Errorf("%s\n%v, named: %v\n got: %s %s\nwant: %s %s",
					form.sql, form.arguments, d.named, got.verdict, got.message, want.verdict, want.message)
			}
		}
		verdict = cmp.Or(verdict, want.verdict)
	}
	return verdict
}

// runInEveryForm runs a trial as it is and with its literals as parameters. All forms must be refused, or none.
func (d *differential) runInEveryForm(steps trial) {
	want, form := d.run(steps), slices.Clone(steps)
	for i := range form {
		form[i].sample = form[i].withParameters(d.server)
	}
	for _, how := range unnamedAndNamed {
		var history strings.Builder
		for i := range form {
			if s := &form[i]; !strings.HasPrefix(s.sql, "begin") {
				s.extended, s.named = true, how.named
				fmt.Fprintln(&history, s.sql, s.arguments)
			}
		}
		got := d.run(form)
		if d.moving && got != want {
			want = d.run(steps) // a cut-over may have parted or joined the statement's keys
		}
		// run allows 40001 only to a transaction that has met a move, which then has no verdict.
		if (got == "0A000") != (want == "0A000") && got != "40001" && want != "40001" {
			fault := fmt.Sprintf("SQLSTATE %q with literals, and %q with parameters", want, got)
			d.faults[fault] = append(d.faults[fault], history.String())
		}
	}
}
