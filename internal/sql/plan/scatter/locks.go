package scatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file plans a streamed query that locks rows. One server sorts the rows that its snapshot shows, the candidates,
// and then tries to lock one after the other until LIMIT is met. It passes over those that it must skip, or that no
// longer meet the conditions. Shards that each did so at once would lock too many rows, and in another order.

// Locking says how a Part is fetched.
type Locking uint8

const (
	// LockAtOnce is for a Part that locks at most one row. The shards run it at the same time.
	LockAtOnce Locking = iota
	// LockInTurn is for a query without an order. One shard after the other is asked for the rows that are missing.
	LockInTurn
	// LockInOrder is for a Part in which each row tries one candidate, and announces the one that comes LockWindow
	// later. The first LockWindow rows try none. After the client's columns a row has two flags, for a candidate that
	// is locked and one that is announced, and then the sort keys of the latter.
	LockInOrder
	// LockWhole is for any other Part that writes or locks. One shard after the other runs all of it.
	LockWhole
)

func (l Locking) String() string {
	return [...]string{
		"on all shards at once", "on one shard after the other", "in the order of the sort keys",
		"all rows of one shard after the other",
	}[l]
}

const (
	// LockWindow is how many candidates of each shard are known ahead under LockInOrder.
	LockWindow = 32
	// ExpectedRows is a setting that tells a server how many candidates will be tried, while it plans a Part with
	// LockInOrder. It is the Part's LIMIT, so it must be empty again before the first row is fetched.
	ExpectedRows = "ringside.expected_rows"
)

// lockInOrderSQL takes the candidates, with their sort keys and then the columns that identify them, and the query
// that locks one of them. Both are one statement, and so have one snapshot. checkKeys may follow.
const lockInOrderSQL = `select l.*, %[1]s.more, %[2]s from (select more, %[2]s, %[3]s from (` +
	`select true, * from (%[4]s limit nullif(pg_catalog.current_setting('` + ExpectedRows + `', true), '')` +
	`::pg_catalog.int8) c union all select false%[5]s from pg_catalog.generate_series(1, %[6]d)) u (more, %[2]s, %[7]s)` +
	`) %[1]s left join lateral (%[8]s) l (%[9]s) on true`

// planLocks adds the Part of a query whose bounds are those of the shards. It reports false if the Part is an ordinary
// one. bounded says that the client's query has LIMIT or OFFSET.
func (p *planner) planLocks(q *ast.SelectStmt, bounded bool) bool {
	if len(q.SortClause) == 0 {
		p.plan.Locking = LockInTurn
		return false
	}
	p.plan.Locking = LockWhole
	if len(q.LockingClause) == 0 && !locksInCondition(q) {
		return false // one server locks all rows of a subquery before it sorts them
	}
	copied := syntax.Clone(q)
	ids, obstacle := p.identify(copied)
	if obstacle == "" {
		p.addOrderedLocks(copied, ids)
		return true
	}
	// Without bounds the shards lock the same rows as one server. Another order can show only as a deadlock.
	if bounded {
		p.refuse("a query with ORDER BY and LIMIT or OFFSET cannot lock rows on several shards if "+obstacle,
			"Select the keys without locks, then lock those rows by their keys with a plain SELECT.")
	}
	return false
}

func locksInCondition(q *ast.SelectStmt) (found bool) {
	walk(q, func(n *ast.Node) bool {
		if link := n.GetSubLink(); link != nil {
			walk(link, func(n *ast.Node) bool {
				found = found || n.GetLockingClause() != nil
				return !found
			})
			return false
		}
		return !found
	})
	return found
}

// rowID is a column of the key of a row of FROM.
type rowID struct {
	value    *ast.Node
	nullable bool // by an outer join
	alias    string
	column   string
}

// identify returns the columns that tell the rows of a query apart, or why a row cannot be found a second time.
func (p *planner) identify(q *ast.SelectStmt) (ids []rowID, obstacle string) {
	twice := slices.Concat(q.FromClause, []*ast.Node{q.WhereClause})
	for i, key := range meanings(q, sortKeys(q)) {
		if position(sortKeys(q)[i]) >= 0 {
			twice = append(twice, key)
		}
	}
	switch {
	case p.traitsOf(list(slices.Concat(twice, q.TargetList, q.SortClause)...))&locks != 0:
		return nil, "a subquery locks rows too"
	case p.isRandom(list(twice...)):
		return nil, "a condition, or a column that it is sorted by, calls a volatile function"
	case p.usesWholeSubquery(q):
		return nil, "it uses the whole row of a view or subquery"
	}
	return p.identifyItems(q.FromClause, false)
}

// isRandom reports whether a tree may choose other rows if it is evaluated again.
func (p *planner) isRandom(root syntax.Message) (found bool) {
	walk(root, func(n *ast.Node) bool {
		found = found || p.callTraits(n)&volatile != 0 && !p.mayBeRepeated(n.GetFuncCall())
		return !found
	})
	return found
}

// mayBeRepeated excepts two calls from the volatile ones. A later reading of the clock is one that a slower server
// would have made too. A staged write's ringside.unchanged is stable, but has a volatile overload.
func (p *planner) mayBeRepeated(call *ast.FuncCall) bool {
	ofStage := bind.QualifiedName(call.Funcname) == bind.Name{Schema: "ringside", Name: "unchanged"}
	return ofStage || p.builtInName(call) == "clock_timestamp"
}

func (p *planner) identifyItems(items []*ast.Node, nullable bool) (all []rowID, obstacle string) {
	for _, item := range items {
		ids, obstacle := p.identifyItem(item, nullable)
		if obstacle != "" {
			return nil, obstacle
		}
		all = append(all, ids...)
	}
	return all, ""
}

func (p *planner) identifyItem(n *ast.Node, nullable bool) (ids []rowID, obstacle string) {
	switch item := n.Node.(type) {
	case *ast.Node_RangeVar:
		alias := item.RangeVar.Alias.Aliasname
		table := p.tables[alias]
		if len(table.PrimaryKey) == 0 {
			return nil, "the table " + table.Name + " has no primary key"
		}
		for _, name := range table.PrimaryKey {
			ids = append(ids, rowID{columnRef(alias, name), nullable, alias, name})
		}
		return ids, ""
	case *ast.Node_JoinExpr:
		j := item.JoinExpr
		full := j.Jointype == ast.JoinType_JOIN_FULL
		left, obstacle := p.identifyItem(j.Larg, nullable || full || j.Jointype == ast.JoinType_JOIN_RIGHT)
		if obstacle != "" {
			return nil, obstacle
		}
		right, obstacle := p.identifyItem(j.Rarg, nullable || full || j.Jointype == ast.JoinType_JOIN_LEFT)
		return slices.Concat(left, right), obstacle
	case *ast.Node_RangeSubselect:
		return p.identifySubquery(item.RangeSubselect, nullable)
	}
	return nil, "it has a function in FROM"
}

// identifySubquery adds the keys of a subquery's tables to its columns.
func (p *planner) identifySubquery(r *ast.RangeSubselect, nullable bool) (ids []rowID, obstacle string) {
	q := r.Subquery.GetSelectStmt()
	if isSetOperation(q) || len(q.ValuesLists)+len(q.DistinctClause)+len(partitions(q)) > 0 || hasBounds(q) ||
		isOpen(q) || p.isGrouped(q) || p.traitsOf(afterWhere(q))&returnsSet != 0 {
		return nil, "it has a view or subquery in FROM whose rows are not those of tables"
	}
	ids, obstacle = p.identifyItems(q.FromClause, nullable)
	for i := range ids {
		name := "ringside_id_" + numbered(len(q.TargetList))
		q.TargetList = append(q.TargetList, target(name, ids[i].value))
		r.Alias.Colnames = append(r.Alias.Colnames, syntax.NameList(name)...)
		ids[i].value = columnRef(r.Alias.Aliasname, name)
	}
	return ids, obstacle
}

// usesWholeSubquery reports whether a query has the row of a subquery as a value, in which added columns would show.
func (p *planner) usesWholeSubquery(q *ast.SelectStmt) (found bool) {
	walk(q, func(n *ast.Node) bool {
		found = found || isWholeRow(n) && p.isRecord(n)
		return !found
	})
	return found
}

func (p *planner) addOrderedLocks(q *ast.SelectStmt, ids []rowID) {
	p.plan.Locking = LockInOrder
	p.plan.NeverWaits = !slices.ContainsFunc(q.LockingClause, func(n *ast.Node) bool {
		return n.GetLockingClause().WaitPolicy == ast.LockWaitPolicy_LockWaitBlock
	})
	proof, window := p.proveKeys(selectNode(q)), p.newAlias("")

	candidates := syntax.Clone(q)
	candidates.TargetList, candidates.LockingClause = nil, nil
	candidates.LimitCount, candidates.LimitOption = nil, ast.LimitOption_LIMIT_OPTION_DEFAULT
	var keys, idNames, lags, visible []string
	for i, key := range meanings(q, sortKeys(q)) {
		candidates.TargetList = append(candidates.TargetList, target("", syntax.Clone(key)))
		take(sortKeys(candidates)[i], integer(i+1))
		keys = append(keys, fmt.Sprint("k", i+1))
	}
	for i, id := range ids {
		name := fmt.Sprint("id", i+1)
		candidates.TargetList = append(candidates.TargetList, target("", syntax.Clone(id.value)))
		idNames = append(idNames, name)
		lags = append(lags, fmt.Sprintf("pg_catalog.lag(%s, %d) over (rows current row) as %[1]s", name, LockWindow))
		same := "$1 = $2"
		if id.nullable { // also if the server checks the join again for a changed row, and finds no partner then
			same += " or $1 is null"
		}
		q.WhereClause = and(q.WhereClause, expr(same, id.value, columnRef(window, name)))
	}
	q.TargetList, q.SortClause = append(q.TargetList, target("", truth())), nil
	q.LimitCount, q.LimitOption = integer(1), ast.LimitOption_LIMIT_OPTION_COUNT
	for i := range q.TargetList {
		visible = append(visible, numbered(i))
	}
	p.confineQueries(candidates)
	p.confineQueries(q)
	text := fmt.Sprintf(lockInOrderSQL, window, strings.Join(keys, ", "), strings.Join(lags, ", "),
		p.deparse(selectNode(candidates)), strings.Repeat(", null", len(keys)+len(ids)), LockWindow,
		strings.Join(idNames, ", "), p.deparse(selectNode(q)), strings.Join(visible, ", "))
	if !skipsLocked(q) {
		text += p.checkKeys(window, ids, visible[len(visible)-1])
	}
	p.plan.Parts = append(p.plan.Parts, Part{SQL: p.markers.template(text), proof: proof})
}

// skipsLocked reports whether a query may pass over any row that another transaction changes while it runs.
func skipsLocked(q *ast.SelectStmt) bool {
	return len(q.LockingClause) > 0 && !slices.ContainsFunc(q.LockingClause, func(n *ast.Node) bool {
		return n.GetLockingClause().WaitPolicy != ast.LockWaitPolicy_LockWaitSkip
	})
}

// checkKeys returns the WHERE clause that fails the query if a candidate was not locked because its key has changed.
func (p *planner) checkKeys(window string, ids []rowID, locked string) string {
	var calls []*ast.Node
	for i := 0; i < len(ids); {
		table := p.tables[ids[i].alias]
		var columns, values []*ast.Node
		for range table.PrimaryKey {
			columns = append(columns, stringConstant(ids[i].column))
			values = append(values, expr("$1::pg_catalog.text", columnRef(window, fmt.Sprint("id", i+1))))
			i++
		}
		calls = append(calls, expr("ringside.keeps_key($1, $2, $3)",
			stringConstant(bind.Quote(table.Relation)), array(columns), array(values)))
	}
	check := expr("case when $1 then true else $2 end", columnRef("l", locked), and(calls...))
	return strings.TrimPrefix(p.deparse(selectNode(newSelect(nil, nil, []*ast.Node{check}))), "SELECT")
}
