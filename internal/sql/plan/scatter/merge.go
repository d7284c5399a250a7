package scatter

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// merger plans a MERGE, which is an outer join of its source with its target. A shard can tell that a source row has
// no match only if it has all rows that could match, and only one shard may then insert a row for it. So either
//
//   - the source has one free anchor, to which ON ties the target, and a shard has its own source rows; or
//   - each shard computes the whole source, and matches its own target rows. To insert, ON must equate the shard key
//     with a column of the source, and a shard passes over the source rows whose column leads to another one.
type merger struct {
	*planner
	*ast.MergeStmt
	target bind.Relation
}

func (m merger) planMerge(d dml) {
	p, statement := m.planner, d.statement
	own := &ast.Node{Node: &ast.Node_RangeVar{RangeVar: m.Relation}}
	source, sourceOK := p.locality.itemSpread(m.SourceRelation, nil)
	target, targetOK := p.locality.fromSpread([]*ast.Node{own}, conjuncts(m.JoinCondition), source.keys)
	computed := list(slices.Concat(m.MergeWhenClauses, m.ReturningClause.GetExprs())...)
	p.checkWrite(statement, sourceOK && targetOK && len(source.free)+len(target.free) == 1 &&
		p.locality.local(computed, source.keys.with(target.keys)))
	var splitBy *ast.Node
	for _, n := range m.MergeWhenClauses {
		when := n.GetMergeWhenClause()
		if when.MatchKind == ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_SOURCE {
			p.unsupported("WHEN NOT MATCHED BY SOURCE")
		}
		switch when.CommandType {
		case ast.CmdType_CMD_UPDATE:
			for _, t := range when.TargetList {
				p.checkAssignment(t.GetResTarget(), m.Relation.Alias.Aliasname, m.target)
			}
		case ast.CmdType_CMD_INSERT:
			value := m.insertedKey(when)
			if splitBy == nil && len(source.free) == 0 {
				splitBy = value
			}
			m.checkInsertedKey(value, splitBy, source, target)
		}
	}
	if p.err != nil {
		return
	}
	if splitBy != nil {
		m.checkEquality(splitBy)
	}
	p.confineQueries(statement)
	p.confineApart(p.confineJoins(m.SourceRelation))
	m.JoinCondition = p.confined(m.JoinCondition, []*ast.Node{own})
	p.planWriteLocks(d, and(m.JoinCondition, m.changesMatch()))
	if splitBy != nil {
		m.splitSource(splitBy)
	}
	p.plan.Volatile, p.plan.Changed = true, []string{m.target.Root}
	p.plan.Parts = []Part{{SQL: p.print(statement)}}
}

// changesMatch returns the condition under which a matched row is updated or deleted.
func (m merger) changesMatch() *ast.Node {
	changes := expr("false")
	for _, n := range slices.Backward(m.MergeWhenClauses) {
		if when := n.GetMergeWhenClause(); when.MatchKind == ast.MergeMatchKind_MERGE_WHEN_MATCHED {
			acts := expr(strconv.FormatBool(when.CommandType != ast.CmdType_CMD_NOTHING))
			changes = expr("case when $1 then $2 else $3 end", cmp.Or(when.Condition, truth()), acts, changes)
		}
	}
	return changes
}

// insertedKey returns the shard key of the row that a clause inserts, or nil if that is its default. It refuses a
// default that a shard cannot compute.
func (m merger) insertedKey(when *ast.MergeWhenClause) (key *ast.Node) {
	for i, c := range m.target.Columns {
		if len(when.TargetList) > 0 {
			i = slices.IndexFunc(when.TargetList, func(n *ast.Node) bool { return n.GetResTarget().Name == c.Name })
		}
		given := i >= 0 && i < len(when.Values) && when.Values[i].GetSetToDefault() == nil &&
			(c.Identity == "" || when.Override != ast.OverridingKind_OVERRIDING_USER_VALUE)
		switch {
		case !given && c.UsesSequence:
			m.refuseSequence(c.Name)
		case given && c.Name == m.target.Column:
			key = when.Values[i]
		}
	}
	return key
}

// checkInsertedKey refuses a key that may not belong to the shard which has the source row.
func (m merger) checkInsertedKey(value, splitBy *ast.Node, source, target spread) {
	own := columnRef(m.Relation.Alias.Aliasname, m.target.Column)
	equates := func(c *ast.Node) bool {
		e := c.GetAExpr()
		return e.GetKind() == ast.A_Expr_Kind_AEXPR_OP && isBuiltIn(e.Name, "=") &&
			(syntax.Equal(e.Lexpr, own) && syntax.Equal(e.Rexpr, value) ||
				syntax.Equal(e.Rexpr, own) && syntax.Equal(e.Lexpr, value))
	}
	ok := value != nil
	if _, isColumn := columnIDOf(value); ok && len(source.free) == 0 {
		ok = isColumn && syntax.Equal(value, splitBy) && keyTypeName(m.target) != "" &&
			slices.ContainsFunc(conjuncts(m.JoinCondition), equates)
	} else if ok {
		k, stored := source.keys.of(value), target.keys.of(own)
		ok = k.joins(stored) && k.anchor.root() == stored.anchor.root()
	}
	if !ok {
		m.refuse("a MERGE on several shards can insert a row only if its shard key "+m.target.Column+
			" is the column of the source that ON equates with it", "Use INSERT ... ON CONFLICT, or give the shard key.")
	}
}

// checkEquality refuses a column of the source whose value may equal a shard key with another text. One shard would
// then match the row, and another one insert it.
func (m merger) checkEquality(column *ast.Node) {
	want := lookupTypes[m.typeOf(columnRef(m.Relation.Alias.Aliasname, m.target.Column))]
	oid := m.describe(column, &fragment{items: []*ast.Node{m.SourceRelation}}, want)
	exact := lookupTypes[oid] == want || oid == bind.OIDNumeric && want == bind.OIDInt8
	if want == bind.OIDText && m.typeOf(column) == 0 {
		isLoose := func(c pgcatalog.Column) bool { return c.Loose }
		walk(m.SourceRelation, func(n *ast.Node) bool {
			exact = exact && n.GetCollateClause() == nil &&
				!(m.isTable(n) && slices.ContainsFunc(m.tables[n.GetRangeVar().Alias.Aliasname].Columns, isLoose))
			return exact
		})
	}
	if !exact {
		m.refuse("a MERGE on several shards cannot insert from a source that may compare with the shard key "+
			m.target.Column+" by another type or collation", "Use INSERT ... ON CONFLICT, or give the source the key's type.")
	}
}

// splitSource has a shard insert only for the source rows whose key is in its share. NULL counts as the empty key,
// and so does a number that is too large: it is an error only if its row is inserted.
func (m merger) splitSource(key *ast.Node) {
	id, _ := columnIDOf(key)
	column, keyType := syntax.Quote(id.alias, id.name), keyTypeName(m.target)
	value := column + "::" + keyType
	switch modifier := keyModifier(m.target); {
	case modifier > 0:
		value = fmt.Sprintf(`pg_catalog."varchar"(%s::pg_catalog.varchar, %d, true)`, column, modifier)
	case keyType == lookupTypeNames[bind.OIDInt8]:
		value = fmt.Sprintf("case when %s between %d and %d then %s end", column, int64(math.MinInt64), int64(math.MaxInt64), value)
	}
	text := "coalesce(" + value + "::pg_catalog.text, '')"
	others := &ast.MergeWhenClause{
		MatchKind: ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_TARGET, CommandType: ast.CmdType_CMD_NOTHING,
		Condition: expr("not $1", m.markers.constant(hole{kind: confineHole, key: text})),
	}
	if keyType == lookupTypeNames[bind.OIDText] { // only a server knows the collation that a domain gives to a value
		others.Condition = expr(`case when ringside.exact_collation(pg_catalog.pg_collation_for($1::pg_catalog.text))
			then $2 end`, key, others.Condition)
	}
	first := &ast.Node{Node: &ast.Node_MergeWhenClause{MergeWhenClause: others}}
	m.MergeWhenClauses = slices.Insert(m.MergeWhenClauses, 0, first)
	m.plan.SplitsSource = true
}
