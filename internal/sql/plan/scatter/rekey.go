package scatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Rekey is how an UPDATE runs whose Part has failed because a row would leave its shard. The new values are computed
// once, under the rows' locks, and the other statements only store them.
type Rekey struct {
	// Obstacle, unless it is empty, says why the statement cannot move a row. There are no templates then.
	Obstacle string
	Table    string // quoted, with its schema
	// Select locks the rows. It gives the oid of each one's table, its tid, and as bytea its new key and the new row.
	// It may give a row several times.
	Select Template
	// Update stores rows that stay, and Insert those that arrive. Both have the client's RETURNING. Fill.Parts has
	// their rows: the oid, the tid, and the new row in the table's type.
	Update, Insert Template
}

func (r *Rekey) size() int {
	if r == nil {
		return 0
	}
	return r.Select.size() + r.Update.size() + r.Insert.size()
}

// noteLocked fills Changed for a query that locks rows.
func (p *planner) noteLocked(q *ast.SelectStmt) {
	if p.err != nil || !p.plan.Volatile || p.traitsOf(q)&locks == 0 {
		return
	}
	for _, table := range p.tables {
		if table.Placement == bind.PlacedSharded {
			p.plan.Changed = append(p.plan.Changed, table.Root)
		}
	}
	slices.Sort(p.plan.Changed)
	p.plan.Changed = slices.Compact(p.plan.Changed)
}

// keyTypeName returns a type to which a value is cast to get the text of a table's shard key, or nothing if none does.
func keyTypeName(table bind.Relation) string {
	const bigint, smallint, integer, text, varchar, uuid = 20, 21, 23, 25, 1043, 2950
	for _, c := range table.Columns {
		if c.Name != table.Column || c.Loose {
			continue
		}
		switch c.Type {
		case smallint, integer, bigint:
			return "pg_catalog.int8"
		case text, varchar:
			return "pg_catalog.text"
		case uuid:
			return "pg_catalog.uuid"
		}
	}
	return ""
}

// keyModifier returns the modifier of a shard key of the type varchar(n), and 0 for any other.
func keyModifier(table bind.Relation) int {
	for _, c := range table.Columns {
		if c.Name == table.Column && c.Type == bind.OIDVarchar && c.Modifier > 0 {
			return int(c.Modifier)
		}
	}
	return 0
}

// trimmedKey returns a new shard key without the excess spaces that its column would drop.
func trimmedKey(table bind.Relation, value *ast.Node) *ast.Node {
	if modifier := keyModifier(table); modifier > 0 {
		return expr(fmt.Sprintf(`pg_catalog."varchar"($1::pg_catalog.varchar, %d, false)`, modifier), value)
	}
	return value
}

// rekeyer plans the Rekey of an UPDATE that is in normal form and confined, and still has the client's assignments.
type rekeyer struct {
	*facts
	write
	target bind.Relation
	alias  string
}

// rekey returns nil unless the statement may give a row another key.
func (r rekeyer) rekey() *Rekey {
	value := r.valueOf(r.target.Column)
	if r.err != nil || value == nil || syntax.Equal(value, columnRef(r.alias, r.target.Column)) ||
		keyTypeName(r.target) == "" {
		return nil
	}
	if obstacle := r.obstacle(); obstacle != "" {
		return &Rekey{Obstacle: obstacle}
	}
	rows := r.newAlias("ringside_new")
	return &Rekey{
		Table:  syntax.Quote(r.target.Schema, r.target.Name),
		Select: r.print(r.selectRows()), Update: r.print(r.updateRows(rows)), Insert: r.print(r.insertRows(rows)),
	}
}

// valueOf returns what is assigned to a column, or nil.
func (r rekeyer) valueOf(column string) *ast.Node {
	for _, n := range *r.assignments {
		if t := n.GetResTarget(); t.Name == column {
			return t.Val
		}
	}
	return nil
}

// literalOf returns the literal that is assigned to another column than the key, or nil. It goes into the statements
// that store the row, since the column decides how it is read: '90' is 90 minutes for an interval of minutes.
func (r rekeyer) literalOf(column string) *ast.Node {
	if value := r.valueOf(column); value.GetAConst() != nil && column != r.target.Column {
		return syntax.Clone(value)
	}
	return nil
}

// putLiterals takes the targets of a statement that stores rows, and the columns that they are for.
func (r rekeyer) putLiterals(targets, columns []*ast.Node) {
	for i, n := range targets {
		if literal := r.literalOf(columns[i].GetResTarget().Name); literal != nil {
			n.GetResTarget().Val = literal
		}
	}
}

func (r rekeyer) obstacle() string {
	for _, n := range *r.assignments {
		switch t := n.GetResTarget(); {
		case len(t.Indirection) > 0:
			return "it also sets a field or an element of " + t.Name
		case t.Val.GetMultiAssignRef() != nil:
			return "it also sets several columns from one subquery"
		}
	}
	switch returned := list(r.returning.GetExprs()...); {
	case r.usesVersions(returned):
		return "it has " + rowVersions
	case !(aliasSet{r.alias: true}).cover(returned) || r.traitsOf(returned)&sharded != 0:
		return "its RETURNING uses other rows"
	}
	return ""
}

func (r rekeyer) selectRows() *ast.Node {
	values := []*ast.Node{columnRef(r.alias, "tableoid"), columnRef(r.alias, "ctid")}
	names, key := []string{"leaf", "at"}, ""
	for i, c := range r.target.Columns {
		value := columnRef(r.alias, c.Name)
		switch given := r.valueOf(c.Name); {
		case c.Name == r.target.Column:
			value = expr("ringside.assigned($1, $2)", value, trimmedKey(r.target, given))
		case given != nil && given.GetSetToDefault() == nil && r.literalOf(c.Name) == nil:
			value = expr("ringside.assigned($1, $2)", value, given)
		}
		if values, names = append(values, value), append(names, numbered(i)); c.Name == r.target.Column {
			key = numbered(i)
		}
	}
	locked := r.parse("select for update of " + syntax.Quote(r.alias)).GetSelectStmt()
	q := newSelect(values, r.items(), []*ast.Node{*r.where})
	q.LockingClause = locked.GetLockingClause()
	packed := r.parse(fmt.Sprintf("select leaf, at, pg_catalog.convert_to(%s::pg_catalog.text, 'UTF8'), "+
		"ringside.pack_row(row(%s))", key, strings.Join(names[2:], ", ")))
	packed.GetSelectStmt().FromClause = []*ast.Node{
		subselect(q, &ast.Alias{Aliasname: "locked", Colnames: syntax.NameList(names...)}),
	}
	return packed
}

// source returns the item of FROM for the rows of Fill.Parts.
func (r rekeyer) source(rows string) string {
	return r.markers.part(0) + " " + syntax.Quote(rows) + " (ringside_leaf, ringside_at, ringside_row)"
}

func field(rows, column string) string {
	return "(" + syntax.Quote(rows, "ringside_row") + ")." + syntax.Quote(column)
}

func (r rekeyer) updateRows(rows string) *ast.Node {
	var set []string
	for _, n := range *r.assignments {
		t := n.GetResTarget()
		value := field(rows, t.Name)
		if t.Val.GetSetToDefault() != nil {
			value = "default"
		}
		set = append(set, syntax.Quote(t.Name)+" = "+value)
	}
	statement := r.parse(fmt.Sprintf("update %s %s set %s from %s where %[2]s.tableoid operator(pg_catalog.=) "+
		"%[5]s.ringside_leaf and %[2]s.ctid operator(pg_catalog.=) %[5]s.ringside_at",
		syntax.Quote(r.target.Schema, r.target.Name), syntax.Quote(r.alias), strings.Join(set, ", "), r.source(rows),
		syntax.Quote(rows)))
	if u := statement.GetUpdateStmt(); u != nil {
		u.ReturningClause = r.returning
		r.putLiterals(u.TargetList, u.TargetList)
	}
	return statement
}

func (r rekeyer) insertRows(rows string) *ast.Node {
	var columns, values []string
	for _, c := range r.target.Columns {
		if !c.Generated && r.valueOf(c.Name).GetSetToDefault() == nil {
			columns, values = append(columns, syntax.Quote(c.Name)), append(values, field(rows, c.Name))
		}
	}
	statement := r.parse(fmt.Sprintf("insert into %s as %s (%s) overriding system value select %s from %s",
		syntax.Quote(r.target.Schema, r.target.Name), syntax.Quote(r.alias), strings.Join(columns, ", "),
		strings.Join(values, ", "), r.source(rows)))
	if i := statement.GetInsertStmt(); i != nil {
		i.ReturningClause = r.returning
		r.putLiterals(i.SelectStmt.GetSelectStmt().TargetList, i.Cols)
	}
	return statement
}
