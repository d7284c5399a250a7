package bind

import (
	"cmp"
	"math"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// QualifiedName returns the name that the parser gives as a list.
func QualifiedName(list []*ast.Node) Name {
	schema, name := syntax.QualifiedName(list)
	return Name{schema, name}
}

// RelationName returns the name in a mention of a relation.
func RelationName(r *ast.RangeVar) Name {
	return Name{Schema: r.GetSchemaname(), Name: r.GetRelname()}
}

// String returns the name without quotes.
func (name Name) String() string {
	if name.Schema == "" {
		return name.Name
	}
	return name.Schema + "." + name.Name
}

// Names are what a statement names.
type Names struct {
	Relations []Name // every mention of a relation
	Written   []Name // the targets of its writes, the outermost first
	Locked    []Name // those whose rows it locks by FOR UPDATE or its kin
	KeyLocked []Name // those that it locks against the checks of foreign keys, which no weaker lock than FOR UPDATE does
	Functions []Name // distinct
	Body      string // code that is not parsed, and so is searched for names
	Changes   []Change
	MayLock   HiddenLocks // of a DO block
	Refreshes bool        // it computes the materialized view that it names
}

// NoteChange takes each node of a statement, and notes those that write or lock.
func (st *Names) NoteChange(node syntax.Message) {
	add := func(target *ast.RangeVar, events pgcatalog.Events) *Change {
		st.Changes = append(st.Changes, Change{Relation: RelationName(target), Events: events})
		return &st.Changes[len(st.Changes)-1]
	}
	update := func(target *ast.RangeVar, set []*ast.Node) {
		c := add(target, pgcatalog.OnUpdate)
		if c.Defaulted = defaultedBy(set); c.Defaulted != nil {
			c.Events |= pgcatalog.OnDefault
		}
	}
	switch n := node.(type) {
	case *ast.SelectStmt:
		for _, clause := range n.LockingClause {
			first := len(st.Locked)
			st.noteLocked(n.FromClause, clause.GetLockingClause().LockedRels)
			if clause.GetLockingClause().Strength == ast.LockClauseStrength_LCS_FORUPDATE {
				st.KeyLocked = append(st.KeyLocked, st.Locked[first:]...)
			}
		}
	case *ast.UpdateStmt:
		update(n.Relation, n.TargetList)
	case *ast.DeleteStmt:
		add(n.Relation, pgcatalog.OnDelete)
	case *ast.MergeStmt:
		add(n.Relation, pgcatalog.OnInsert|pgcatalog.OnUpdate|pgcatalog.OnDelete)
		for _, clause := range n.MergeWhenClauses {
			if set := clause.GetMergeWhenClause().GetTargetList(); defaultedBy(set) != nil {
				update(n.Relation, set)
			}
		}
	case *ast.CopyStmt:
		if n.IsFrom {
			c := add(n.Relation, pgcatalog.OnInsert)
			if c.Given = syntax.Names(n.Attlist); len(c.Given) == 0 {
				c.Leading = math.MaxInt
			}
		}
	case *ast.InsertStmt:
		c := add(n.Relation, pgcatalog.OnInsert)
		if n.OnConflictClause.GetAction() == ast.OnConflictAction_ONCONFLICT_UPDATE {
			c.Events |= pgcatalog.OnUpdate
		}
		if query := n.SelectStmt.GetSelectStmt(); !slices.ContainsFunc(query.GetValuesLists(), hasDefault) {
			if c.Given = targetNames(n.Cols); len(c.Given) == 0 {
				c.Leading = leastColumns(query)
			}
		}
		if set := n.OnConflictClause.GetTargetList(); defaultedBy(set) != nil {
			update(n.Relation, set)
		}
	}
}

// hasDefault reports whether a row of VALUES has the keyword DEFAULT.
func hasDefault(row *ast.Node) bool {
	return slices.ContainsFunc(row.GetList().GetItems(), func(n *ast.Node) bool { return n.GetSetToDefault() != nil })
}

// defaultedBy returns the columns to which a SET clause assigns DEFAULT.
func defaultedBy(set []*ast.Node) (columns []string) {
	for _, target := range set {
		value := target.GetResTarget().GetVal()
		if part := value.GetMultiAssignRef(); part != nil {
			if row := part.Source.GetRowExpr().GetArgs(); int(part.Colno) <= len(row) {
				value = row[part.Colno-1]
			}
		}
		if value.GetSetToDefault() != nil {
			columns = append(columns, target.GetResTarget().Name)
		}
	}
	return columns
}

// noteLocked notes the relations of some items of FROM that a locking clause has in its list, or all without one.
func (st *Names) noteLocked(items, list []*ast.Node) {
	listed := func(alias string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(n *ast.Node) bool { return n.GetRangeVar().Relname == alias })
	}
	for _, item := range items {
		switch n := item.Node.(type) {
		case *ast.Node_RangeVar:
			if listed(cmp.Or(n.RangeVar.Alias.GetAliasname(), n.RangeVar.Relname)) {
				st.Locked = append(st.Locked, RelationName(n.RangeVar))
			}
		case *ast.Node_JoinExpr:
			st.noteLocked([]*ast.Node{n.JoinExpr.Larg, n.JoinExpr.Rarg}, list)
		case *ast.Node_RangeSubselect:
			if listed(n.RangeSubselect.Alias.GetAliasname()) {
				st.noteLocked(n.RangeSubselect.Subquery.GetSelectStmt().GetFromClause(), nil)
			}
		}
	}
}

// leastColumns returns how many columns a query has at least.
func leastColumns(query *ast.SelectStmt) int {
	values := query.GetTargetList()
	if rows := query.GetValuesLists(); len(rows) > 0 {
		values = rows[0].GetList().GetItems()
	}
	return len(values)
}
