package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// A shard knows only the size of its own part of a sharded table. Which table a statement asks for may show only when
// it runs, so each such call gets a check of its argument (sql/55-sizes.sql).

// sizeCalls describes a statement's calls of pg_relation_size and its relatives.
type sizeCalls struct {
	// listed says for each call, in the order of the text, that it only fills a column of a list of relations or
	// databases. A sharded one then gets NULL there, which no other value depends on, and the list does not fail.
	listed []bool
	// unchecked says that a call can have no check: it is in code, in the form of a field, or in a query that is stored.
	unchecked bool
}

// noteSizes follows the analysis of a statement.
func (a *analyzer) noteSizes(tree *ast.Node) {
	a.sizes.unchecked = a.sizes.unchecked || bind.MayMeasure([]byte(a.names.Body))
	if !slices.ContainsFunc(a.names.Functions, bind.Measures) {
		return
	}
	var calls []*ast.FuncCall
	syntax.Walk(tree, func(node syntax.Message) bool {
		if call, ok := node.(*ast.FuncCall); ok && bind.Measures(bind.QualifiedName(call.Funcname)) {
			calls = append(calls, call)
		}
		return true
	})
	slices.SortFunc(calls, func(a, b *ast.FuncCall) int { return cmp.Compare(a.Location, b.Location) })
	var shown []*ast.FuncCall
	if q := tree.GetSelectStmt(); q != nil && q.IntoClause == nil && q.LimitCount == nil && q.LimitOffset == nil &&
		len(q.DistinctClause)+len(q.GroupClause) == 0 {
		for _, target := range q.TargetList {
			shown = appendShown(shown, target.GetResTarget().GetVal())
		}
	}
	a.sizes.listed = each.Map(calls, func(call *ast.FuncCall) bool { return slices.Contains(shown, call) })
	a.sizes.unchecked = a.sizes.unchecked || tree.GetCreateTableAsStmt().GetObjtype() == ast.ObjectType_OBJECT_MATVIEW
}

// noteSizeField takes an expression such as (oid).pg_table_size, which is a call too.
func (a *analyzer) noteSizeField(n *ast.A_Indirection) {
	for _, field := range n.Indirection {
		a.sizes.unchecked = a.sizes.unchecked || bind.Measures(bind.Name{Name: field.GetString_().GetSval()})
	}
}

// appendShown adds the calls whose argument is a column, and whose value an expression only formats.
func appendShown(shown []*ast.FuncCall, expression *ast.Node) []*ast.FuncCall {
	switch n := expression.GetNode().(type) {
	case *ast.Node_TypeCast:
		return appendShown(shown, n.TypeCast.Arg)
	case *ast.Node_CaseExpr:
		for _, when := range n.CaseExpr.Args {
			shown = appendShown(shown, when.GetCaseWhen().GetResult())
		}
		return appendShown(shown, n.CaseExpr.Defresult)
	case *ast.Node_FuncCall:
		switch call := n.FuncCall; {
		case len(call.Args) == 0:
		case bind.QualifiedName(call.Funcname).Name == "pg_size_pretty":
			return appendShown(shown, call.Args[0])
		case cmp.Or(call.Args[0].GetTypeCast().GetArg(), call.Args[0]).GetColumnRef() != nil:
			return append(shown, call)
		}
	}
	return shown
}

// Measures reports whether the statement itself may ask for the size of a relation or of a database.
func (s *Statement) Measures() bool { return len(s.sizes.listed) > 0 || s.sizes.unchecked }

// CheckSizes returns the statement's text with a check around the first argument of each call for a size. It reports
// false if a call can have none.
func (s *Statement) CheckSizes(text []byte, backslashes bool) (checked []byte, ok bool) {
	type open struct {
		depth  int
		listed bool
	}
	var pending []open         // the checks whose arguments have not ended, the innermost last
	var before [3]syntax.Token // the latest first
	copied, depth, calls := 0, 0, 0
	insert := func(at int, added string) {
		checked, copied = append(append(checked, text[copied:at]...), added...), at
	}
	lexer := syntax.NewLexer(text, backslashes)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if last := len(pending) - 1; last >= 0 && pending[last].depth == depth && (t.Is(",") || t.Is(")")) {
			insert(t.Start, fmt.Sprintf(", %t)", pending[last].listed))
			pending = pending[:last]
		}
		function := bind.Name{Name: before[0].Name()}
		if before[1].Is(".") {
			function.Schema = before[2].Name()
		}
		switch {
		case t.Is("(") && bind.Measures(function):
			depth++
			pending = append(pending, open{depth, calls < len(s.sizes.listed) && s.sizes.listed[calls]})
			calls++
			insert(t.End, checkOf(function)+"(")
		case t.Is("("), t.Is("["):
			depth++
		case t.Is(")"), t.Is("]"):
			depth--
		}
		before = [3]syntax.Token{t, before[0], before[1]}
	}
	return append(checked, text[copied:]...), !s.sizes.unchecked && calls == len(s.sizes.listed)
}

func checkOf(function bind.Name) string {
	if function.Name == "pg_database_size" {
		return "ringside.whole_database"
	}
	return "ringside.whole_relation"
}
