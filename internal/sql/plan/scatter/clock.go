package scatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
)

// clockValue returns the constant that takes the place of an expression such as now(), or nil for any other. Each
// shard would take that time from its own clock.
func (b *binder) clockValue(n *ast.Node) *ast.Node {
	if call := n.GetFuncCall(); call != nil && len(call.Args) == 0 {
		switch b.builtInName(call) {
		case "now", "transaction_timestamp":
			return b.timeOf(nowHole)
		case "statement_timestamp":
			return b.timeOf(statementTimeHole)
		}
	}
	if cast := n.GetTypeCast(); strings.EqualFold(cast.GetArg().GetAConst().GetSval().GetSval(), "now") {
		isType := func(name string) bool { return isBuiltIn(cast.TypeName.Names, name) }
		if slices.ContainsFunc([]string{"timestamptz", "timestamp", "date", "timetz", "time"}, isType) {
			cast.Arg = b.timeOf(nowHole)
			return n
		}
	}
	f := n.GetSqlvalueFunction()
	if f == nil {
		return nil
	}
	name, hasPrecision := strings.CutSuffix(keyword(f.Op.String(), "SVFOP_"), "_n")
	as := map[string]string{
		"current_date": "date", "current_time": "timetz", "current_timestamp": "timestamptz", "localtime": "time",
		"localtimestamp": "timestamp",
	}[name]
	if as == "" {
		return nil
	}
	if hasPrecision {
		as += fmt.Sprintf("(%d)", f.Typmod)
	}
	return expr("$1::pg_catalog."+as, b.timeOf(nowHole))
}

func (b *binder) timeOf(kind holeKind) *ast.Node {
	if kind == nowHole {
		b.plan.UsesNow = true
	} else {
		b.plan.UsesStatementTime = true
	}
	return expr("$1::pg_catalog.timestamptz", b.markers.constant(hole{kind: kind}))
}
