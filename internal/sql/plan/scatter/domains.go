package scatter

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
)

// refuseCallsByDomain refuses the functions and operators that could tell a domain from its base type, which is all that
// the rows of a Part keep of it.
func (fs *facts) refuseCallsByDomain(statement *ast.Node) {
	refuse := func(what string) {
		fs.refuse("a statement that combines rows of several shards cannot use "+what+
			", which may depend on the domain of a value", "Read the values first, and pass them as parameters.")
	}
	overloaded := fs.in.Schema.DomainOperators()
	walk(statement, func(n *ast.Node) bool {
		if call := n.GetFuncCall(); call != nil && fs.tellsDomains(call) {
			refuse("the function " + lastName(call.Funcname))
		}
		for _, name := range operatorsOf(n) {
			if slices.Contains(overloaded, name) {
				refuse("the operator " + name)
			}
		}
		return true
	})
}

func (fs *facts) tellsDomains(call *ast.FuncCall) bool {
	if isBuiltIn(call.Funcname, "pg_typeof") {
		return slices.ContainsFunc(call.Args, fs.mayKeepDomain)
	}
	overloads := fs.function(call).Overloads
	return len(overloads) > 1 && slices.ContainsFunc(overloads, fs.in.Schema.MayTakeDomain)
}

// mayKeepDomain reports false for a cast, an operator and a plain aggregate, whose types are the same for a base type.
func (fs *facts) mayKeepDomain(n *ast.Node) bool {
	return n.GetTypeCast() == nil && n.GetAExpr().GetKind() != ast.A_Expr_Kind_AEXPR_OP && fs.combinable(n) == ""
}

// operatorsOf returns the names of the operators that a server may look up for one node.
func operatorsOf(n *ast.Node) []string {
	switch e, link := n.GetAExpr(), n.GetSubLink(); {
	case e != nil && strings.Contains(lastName(e.Name), "BETWEEN"):
		return []string{"<", "<=", ">", ">="}
	case e != nil:
		return []string{lastName(e.Name)}
	case len(link.GetOperName()) > 0:
		return []string{lastName(link.OperName)}
	case link.GetTestexpr() != nil, n.GetCaseExpr().GetArg() != nil:
		return []string{"="}
	}
	return nil
}
