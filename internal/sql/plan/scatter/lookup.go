package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file spares a gathered join the rows of a sharded table that can have no partner. The values that the other side
// has for the joined column are read first, and become a condition on the table.
//
// That first read has an earlier snapshot than the Parts, so it is only a forecast. Final therefore checks, by the rows
// of the Parts, that the other side has no further value. Otherwise:
//
//  1. The first read finds that an order belongs to user 1.
//  2. A transaction gives the order to user 2, and commits.
//  3. The Parts have the order and user 1, and the join loses the order.

// MaxKeys is the most rows of a Lookup that are worth passing on.
const MaxKeys = 10_000

// Lookup is a query whose values narrow a Part. NULL in place of their array narrows nothing, and passes the check.
type Lookup struct {
	// Keys is a SELECT of one column, with at most MaxKeys+1 rows. It may use the keys of the Lookups before it.
	Keys Template
	Type uint32 // of that column: int8, text or uuid
}

// lookupTypes has the type in which the values of a column are passed, by the column's own.
var lookupTypes = map[uint32]uint32{
	bind.OIDInt2: bind.OIDInt8, bind.OIDInt4: bind.OIDInt8, bind.OIDInt8: bind.OIDInt8,
	bind.OIDText: bind.OIDText, bind.OIDVarchar: bind.OIDText, bind.OIDUUID: bind.OIDUUID,
}

var lookupTypeNames = map[uint32]string{
	bind.OIDInt8: "pg_catalog.int8", bind.OIDText: "pg_catalog.text", bind.OIDUUID: "pg_catalog.uuid",
}

// lookups plans those of one query.
type lookups struct {
	*facts
	// sources has the conditions on each table of the query's own FROM clause that is expected to have few rows.
	sources map[string]filteredItem
	settled aliasSet    // the tables that are looked up, or whose values are
	checks  []*ast.Node // of which each is true if a Lookup has missed no value
}

// planLookups adds conditions to a query that will be gathered, and returns the check that Final needs, or nil.
func planLookups(fs *facts, q *ast.SelectStmt) *ast.Node {
	if fs.in.OnServer || isSetOperation(q) {
		return nil
	}
	l := lookups{facts: fs, sources: map[string]filteredItem{}, settled: aliasSet{}}
	own, all := filteredItems(q), filteredItems(q)
	walk(q, func(n *ast.Node) bool {
		if sub := n.GetSelectStmt(); sub != nil {
			all = append(all, filteredItems(sub)...)
		}
		return true
	})
	// Tables whose keys are given come first, since they are the surest to have few rows.
	for _, few := range []func(filteredItem) bool{l.hasGivenKey, l.hasGivenValue} {
		for _, f := range own {
			if l.isTable(f.item) && l.tables[f.alias()].Placement != bind.PlacedReference && !l.settled[f.alias()] && few(f) {
				l.sources[f.alias()] = filteredItem{f.item, l.ownConditions(f)}
			}
		}
		for before := -1; before < len(l.checks); {
			before = len(l.checks)
			for i, f := range all {
				if filter := l.lookUp(f); filter != nil && i < len(own) {
					l.sources[f.alias()] = filteredItem{f.item, append(l.ownConditions(f), filter)}
				}
			}
		}
	}
	return and(l.checks...)
}

func (l *lookups) givenColumns(f filteredItem) (names []string) {
	for _, e := range equalities(f.conditions, f.alias()) {
		if !isCorrelated(e.value) && len(l.tablesIn(e.value)) == 0 && e.value.GetAConst().GetBoolval() == nil {
			names = append(names, e.column.name)
		}
	}
	return names
}

func (l *lookups) hasGivenValue(f filteredItem) bool { return len(l.givenColumns(f)) > 0 }

func (l *lookups) hasGivenKey(f filteredItem) bool {
	table := l.tables[f.alias()]
	return slices.ContainsFunc(l.givenColumns(f), func(name string) bool {
		return name == table.Column || slices.Contains(table.PrimaryKey, name)
	})
}

// lookUp adds a Lookup for an item if it is a sharded table that needs one, and returns the new condition or nil.
func (l *lookups) lookUp(f filteredItem) *ast.Node {
	alias := f.alias()
	if l.tables[alias].Placement != bind.PlacedSharded || l.settled[alias] || l.hasGivenKey(f) {
		return nil
	}
	all := equalities(f.conditions, alias)
	if slices.ContainsFunc(all, l.isColocated) {
		return nil // the shards join it themselves
	}
	for _, e := range all {
		oid := lookupTypes[l.types[e.column]]
		values, from, conditions := l.sourceOf(e, oid)
		if values == nil {
			continue
		}
		l.settled[alias], l.settled[aliasOf(values)] = true, true
		name := lookupTypeNames[oid]
		keys := expr("$1::"+name+"[]", l.markers.constant(hole{kind: keysHole, first: int32(len(l.plan.Lookups))}))
		conditions = append(slices.Clip(conditions), expr("$1 is not null", values))

		read := newSelect([]*ast.Node{expr("$1::"+name, values)}, []*ast.Node{from}, conditions)
		read.LimitCount, read.LimitOption = integer(MaxKeys+1), ast.LimitOption_LIMIT_OPTION_COUNT
		l.plan.Lookups = append(l.plan.Lookups, Lookup{Keys: l.print(selectNode(read)), Type: oid})

		missed := append(conditions, expr("$1 <> all ($2)", values, keys))
		l.checks = append(l.checks, expr("not $1", exists(newSelect(nil, []*ast.Node{from}, missed))))
		filter := expr("$2 is null or $1 = any ($2)", columnRef(alias, e.column.name), keys)
		take(e.condition, and(&ast.Node{Node: e.condition.Node}, syntax.Clone(filter)))
		return filter
	}
	return nil
}

// valueOf returns the column that an equality compares with, also if a subquery selects it.
func valueOf(e equality) *ast.Node {
	if q := e.query(); q != nil && !isSetOperation(q) && e.at < len(outputs(q)) {
		return outputs(q)[e.at]
	}
	return e.value
}

// isColocated reports whether an equality joins the table, by its shard key, with rows of its shard that are few.
func (l *lookups) isColocated(e equality) bool {
	other, ok := columnIDOf(valueOf(e))
	_, few := l.sources[other.alias]
	if !ok || l.tables[other.alias].Placement != bind.PlacedSharded ||
		!few && (e.query() == nil || l.traitsOf(e.query())&picks != 0) {
		return false
	}
	keyOf := func(id columnID) key { return keysOf(id.alias, l.tables[id.alias], &anchor{})[id] }
	return keyOf(e.column).joins(keyOf(other))
}

// sourceOf returns the query for the values that an equality can compare with, or nil if they may be many, may differ
// between two evaluations, or are not of the given type.
func (l *lookups) sourceOf(e equality, oid uint32) (values, from *ast.Node, conditions []*ast.Node) {
	if oid == 0 || lookupTypes[l.typeOf(valueOf(e))] != oid {
		return nil, nil, nil
	}
	q := e.query()
	if q == nil {
		if source, few := l.sources[aliasOf(e.value)]; few {
			return e.value, source.item, source.conditions
		}
		return nil, nil, nil
	}
	if q.WhereClause == nil || !l.isIndependent(q) || l.traitsOf(q)&(picks|volatile) != 0 {
		return nil, nil, nil
	}
	alias := numberedAlias(l.newAlias(""), len(outputs(q)))
	return columnRef(alias.Aliasname, numbered(e.at)), subselect(syntax.Clone(q), alias), nil
}
