package scatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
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

// isNow reports whether an expression is the constant for now(), perhaps cast.
func (fs *facts) isNow(n *ast.Node) bool {
	for n.GetTypeCast() != nil {
		n = n.GetTypeCast().Arg
	}
	h, isHole := fs.markers.holeOf(n.GetAConst())
	return isHole && h.kind == nowHole
}

// chooseClocks decides for each now() of a shard's statement whether Fill.ShardClocks applies. A transaction begins at
// another time on each shard. Defaults, triggers and statements by key store that time, so with the home shard's:
//
//  1. A transaction begins on s2, and sets seen = now() there.
//  2. It deletes the rows of all shards where seen < now(), and loses the one that it has just set.
//
// Values that a query only returns, groups or sorts keep one time, and reference tables have the home shard's.
func (fs *facts) chooseClocks(statement syntax.Message) {
	if !fs.plan.UsesNow {
		return
	}
	own, copies := aliasSet{}, aliasSet{}
	for alias, table := range fs.tables {
		own[alias] = table.Placement == bind.PlacedSharded
		copies[alias] = table.Placement == bind.PlacedReference
	}
	walk(statement, func(n *ast.Node) bool {
		if sub := n.GetRangeSubselect(); sub != nil {
			own[sub.Alias.GetAliasname()] = fs.traitsOf(sub)&sharded != 0
		}
		return true
	})
	fs.setClock(statement, fs.plan.Writes)
	walk(statement, func(n *ast.Node) bool {
		switch {
		case !mayCompare(n.GetAExpr()):
		case usedBy(n).within(own) > 0:
			fs.setClock(n, true)
		case usedBy(n).within(copies) > 0:
			fs.setClock(n, false)
		}
		return true
	})
}

func mayCompare(e *ast.A_Expr) bool {
	return e != nil && !slices.Contains([]string{"+", "-", "*", "/", "||"}, lastName(e.Name))
}

func (fs *facts) setClock(root syntax.Message, onShard bool) {
	walk(root, func(n *ast.Node) bool {
		if n.GetAConst() != nil && fs.isNow(n) {
			take(n, fs.markers.constant(hole{kind: nowHole, onShard: onShard}))
		}
		return true
	})
}
