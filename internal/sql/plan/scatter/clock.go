package scatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// clock is a point in time that is fixed for a statement, but that each shard would take from its own clock.
type clock uint8

const (
	transactionStart clock = iota
	statementStart
)

// clockValue returns the constant that takes the place of an expression such as now(), or nil for any other.
func (p *planner) clockValue(n *ast.Node) *ast.Node {
	if call := n.GetFuncCall(); call != nil && len(call.Args) == 0 {
		switch p.builtInName(call) {
		case "now", "transaction_timestamp":
			return p.timeOf(transactionStart)
		case "statement_timestamp":
			return p.timeOf(statementStart)
		}
	}
	if cast := n.GetTypeCast(); strings.EqualFold(cast.GetArg().GetAConst().GetSval().GetSval(), "now") {
		isType := func(name string) bool { return isBuiltIn(cast.TypeName.Names, name) }
		if slices.ContainsFunc([]string{"timestamptz", "timestamp", "date", "timetz", "time"}, isType) {
			cast.Arg = p.timeOf(transactionStart)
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
	return expr("$1::pg_catalog."+as, p.timeOf(transactionStart))
}

func (p *planner) timeOf(c clock) *ast.Node {
	if p.clocks[c] == nil {
		read := p.in.Now
		if c == statementStart {
			read = p.in.StatementTime
		}
		text := "null"
		if p.err == nil {
			var err error
			if text, err = read(); err != nil {
				p.fail(err)
			}
		}
		p.clocks[c] = expr("$1::pg_catalog.timestamptz", p.parseExpr(text))
	}
	return syntax.Clone(p.clocks[c])
}
