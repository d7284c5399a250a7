package scatter

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file finds the plans for which a shard that has any row has the whole answer.
//
// The plan has one free anchor, so each row of its result comes from the shard of all the sharded rows that make it up.
// WHERE gives values to the columns of a unique constraint of one of those tables, which only one row in the cluster
// has. Or it gives them to a foreign key to such a constraint: each shard enforces that by itself, so all the children
// are where their one parent is.

// UniqueKey is the row on whose shard a statement has all its rows.
type UniqueKey struct {
	Table string // schema.name of the sharded table that has the row
	Index string // schema.name of the constraint's index, which must hold in the whole cluster
	// Values are those of the constraint's columns.
	Values []KeyValue
	// Children is nil unless the statement looks for the rows that refer to that row.
	Children *Children
	// RunsTriggers says that a write may have had effects although it counts no row, since a trigger can skip one.
	RunsTriggers bool
}

// KeyValue is the literal or the parameter that a column must equal.
type KeyValue struct {
	Column    string
	class     uint32 // of the column, as in lookupTypes
	parameter int32  // n of $n; 0 for a literal
	literal   int32
	isCast    bool // to a type of that class
}

// Children describes the foreign key by which a statement finds its rows.
type Children struct {
	// Deferrable says that a transaction may have written children away from their parent.
	Deferrable bool
	// NoneSQL is nil, or a query that has a row if the shard has the parent, and no row that the statement looks for.
	NoneSQL *Template
	Parent  string // the quoted name of the table that it reads
}

// String names the columns.
func (k *UniqueKey) String() string {
	return k.Table + " (" + strings.Join(each.Map(k.Values, func(v KeyValue) string { return v.Column }), ", ") + ")"
}

func (k *UniqueKey) size() int {
	const overhead = 256
	switch {
	case k == nil:
		return 0
	case k.Children == nil:
		return overhead
	}
	return overhead + k.Children.NoneSQL.size()
}

// Takes reports whether parameters of these types are compared as the constraint compares. A float8 is not, for
// example: it equals several large integers.
func (k *UniqueKey) Takes(types []uint32) bool {
	return !slices.ContainsFunc(k.Values, func(v KeyValue) bool {
		if v.parameter == 0 || v.isCast {
			return false
		}
		return int(v.parameter) > len(types) || lookupTypes[types[v.parameter-1]] != v.class
	})
}

// AppendText appends the value of one execution. It is only good for a guess: the usual ways to send one value give one
// text, but others may not.
func (v KeyValue) AppendText(dst []byte, text *syntax.Scanned, params *bind.Params) []byte {
	at := int(v.parameter) - 1
	switch {
	case v.parameter == 0:
		return v.appendTyped(dst, bytes.Trim(text.LiteralText(v.literal), "'"))
	case at >= len(params.Values):
		return dst
	}
	value := params.Values[at]
	switch size := len(value); {
	case !params.IsBinary(at):
		return v.appendTyped(dst, value)
	case v.class == bind.OIDUUID:
		return hex.AppendEncode(dst, value)
	case v.class == bind.OIDInt8 && size == 2:
		return strconv.AppendInt(dst, int64(int16(binary.BigEndian.Uint16(value))), 10)
	case v.class == bind.OIDInt8 && size == 4:
		return strconv.AppendInt(dst, int64(int32(binary.BigEndian.Uint32(value))), 10)
	case v.class == bind.OIDInt8 && size == 8:
		return strconv.AppendInt(dst, int64(binary.BigEndian.Uint64(value)), 10)
	}
	return append(dst, value...)
}

// appendTyped appends a value that is in text, and a UUID without its hyphens.
func (v KeyValue) appendTyped(dst, value []byte) []byte {
	if v.class != bind.OIDUUID {
		return append(dst, value...)
	}
	for group := range bytes.SplitSeq(value, []byte("-")) {
		dst = append(dst, group...)
	}
	return dst
}

// givenValue is a KeyValue with its expression.
type givenValue struct {
	KeyValue
	node *ast.Node
}

// uniqueKey returns that of a FROM and a WHERE clause which have one free anchor and are not yet confined, or nil.
func (p *planner) uniqueKey(from []*ast.Node, where *ast.Node) *UniqueKey {
	rows := newSelect(nil, from, conjuncts(where))
	var byParent *UniqueKey
	for _, item := range filteredItems(rows) {
		table := p.tables[item.alias()]
		if table.Placement != bind.PlacedSharded {
			continue
		}
		given := p.givenValues(conjuncts(where), item.alias(), table) // ON may keep the rows that fail it
		if k, _ := p.identifiedBy(table, given); k != nil {
			return k
		}
		if byParent == nil {
			byParent = p.parentKey(table, given, rows)
		}
	}
	return byParent
}

// uniqueKeyOfWrite is uniqueKey for an UPDATE or a DELETE. It must do nothing on a shard that lacks the row.
func (p *planner) uniqueKeyOfWrite(w dml) *UniqueKey {
	table := p.targetOf(w)
	runsWithoutRows := func(c pgcatalog.Code) bool { return c.PerStatement || c.Kind == "rule" }
	if *w.with != nil || p.plan.SkipsSelectPolicies || slices.ContainsFunc(table.Code, runsWithoutRows) {
		return nil
	}
	k := p.uniqueKey(w.items(), *w.where)
	if k != nil {
		k.RunsTriggers = p.in.Schema.RunsTriggers(nil, bind.Name{Schema: table.Schema, Name: table.Name})
	}
	return k
}

// givenValues returns by column the values that conditions give to a table.
func (fs *facts) givenValues(conditions []*ast.Node, alias string, table bind.Relation) map[string]givenValue {
	given := map[string]givenValue{}
	for _, e := range equalities(conditions, alias) {
		value, kind := e.value, e.condition.GetAExpr().GetKind()
		if items := value.GetList().GetItems(); kind == ast.A_Expr_Kind_AEXPR_IN && len(items) == 1 {
			value = items[0]
		} else if kind != ast.A_Expr_Kind_AEXPR_OP {
			continue
		}
		if v, ok := fs.keyValueOf(value, classOf(table, e.column.name)); ok {
			given[e.column.name] = givenValue{v, value}
		}
	}
	return given
}

// classOf returns the type of lookupTypes in which a column's values are equal only if they are the same, or 0.
func classOf(table bind.Relation, name string) uint32 {
	column, _ := each.Find(table.Columns, func(c pgcatalog.Column) bool { return c.Name == name })
	if column.Loose {
		return 0
	}
	return lookupTypes[column.Type]
}

// typesOfClass has the names of the types of each class, as the parser gives them.
var typesOfClass = map[uint32][]string{
	bind.OIDInt8: {"int2", "int4", "int8"}, bind.OIDText: {"text", "varchar"}, bind.OIDUUID: {"uuid"},
}

func (fs *facts) keyValueOf(n *ast.Node, class uint32) (KeyValue, bool) {
	v := KeyValue{class: class}
	if cast := n.GetTypeCast(); cast != nil {
		isTarget := func(name string) bool { return isBuiltIn(cast.TypeName.Names, name) }
		if cast.TypeName.ArrayBounds != nil || !slices.ContainsFunc(typesOfClass[class], isTarget) {
			return v, false
		}
		n, v.isCast = cast.Arg, true
	}
	h, isHole := fs.markers.holeOf(n.GetAConst())
	isLiteral := isHole && h.kind == literalHole && h.first == h.last // one marker may stand for a whole list
	v.parameter, v.literal = n.GetParamRef().GetNumber(), h.first
	return v, class != 0 && (isLiteral || v.parameter > 0)
}

// identifiedBy returns the key of the row of a table that has given values, and their expressions; or nil.
func (fs *facts) identifiedBy(table bind.Relation, given map[string]givenValue) (*UniqueKey, []*ast.Node) {
	lacks := func(column string) bool { return given[column].node == nil }
	for _, index := range fs.in.Schema.UniqueConstraints(table) {
		if slices.ContainsFunc(index.Distinguishes, lacks) {
			continue
		}
		k := &UniqueKey{Table: table.Root, Index: index.Root}
		var nodes []*ast.Node
		for _, column := range index.Distinguishes {
			v := given[column]
			v.Column = column
			k.Values, nodes = append(k.Values, v.KeyValue), append(nodes, v.node)
		}
		return k, nodes
	}
	return nil, nil
}

// parentKey returns the key of the one parent of the rows of a table that have given values, or nil. rows is a query
// of what the statement looks for.
func (p *planner) parentKey(child bind.Relation, given map[string]givenValue, rows *ast.SelectStmt) *UniqueKey {
	for _, reference := range child.Refers {
		row := p.in.Schema.ByOID(reference.To)
		// A key to a partitioned table is listed for each partition too, and holds for none of them alone.
		if row == nil || len(row.Parents) > 0 || !reference.Validated {
			continue
		}
		parent, _ := p.in.Schema.Lookup(nil, row.Schema, row.Name)
		k, values := p.identifiedBy(parent, valuesOfParent(reference, child, parent, given))
		if k == nil {
			continue
		}
		k.Children = &Children{Deferrable: reference.Deferrable, Parent: bind.Quote(row)}
		// The role may lack the right to another schema, and a policy may fail for it.
		if parent.Schema == child.Schema && !parent.RowSecurity {
			k.Children.NoneSQL = p.noChildren(parent, k, values, rows)
		}
		return k
	}
	return nil
}

// valuesOfParent returns by column the values that the parent of such rows has. It returns none if a row may lack one.
func valuesOfParent(k pgcatalog.Reference, child, parent bind.Relation, given map[string]givenValue) map[string]givenValue {
	values := map[string]givenValue{}
	for _, pair := range k.Pairs {
		v, isGiven := given[pair[0]]
		isNotNull := func(c pgcatalog.Column) bool { return c.Name == pair[0] && c.NotNull }
		switch {
		case isGiven && v.class == classOf(parent, pair[1]):
			values[pair[1]] = v
		case !isGiven && !slices.ContainsFunc(child.Columns, isNotNull):
			return nil
		}
	}
	return values
}

// noChildren returns Children.NoneSQL. values are the expressions of k.
func (p *planner) noChildren(parent bind.Relation, k *UniqueKey, values []*ast.Node, rows *ast.SelectStmt) *Template {
	if p.traitsOf(rows)&(volatile|locks) != 0 || hasFullJoin(rows) {
		return nil
	}
	rows = syntax.Clone(rows)
	p.confineQueries(rows)
	alias := p.newAlias("")
	conditions := []*ast.Node{p.markers.constant(hole{kind: confineHole, key: syntax.Quote(alias, parent.Column)})}
	for i, v := range k.Values {
		conditions = append(conditions, expr("$1 = $2", columnRef(alias, v.Column), values[i]))
	}
	conditions = append(conditions, expr("not $1", exists(rows)))
	table := &ast.RangeVar{
		Schemaname: parent.Schema, Relname: parent.Name, Inh: true, Relpersistence: "p", Alias: &ast.Alias{Aliasname: alias},
	}
	from := []*ast.Node{{Node: &ast.Node_RangeVar{RangeVar: table}}}
	return new(p.print(selectNode(newSelect(nil, from, conditions))))
}

// SharesClock reports whether the Part has a now() that is the home shard's even with Fill.ShardClocks.
func (p *Part) SharesClock() bool {
	return slices.ContainsFunc(p.SQL.holes, func(h placedHole) bool { return h.kind == nowHole && !h.onShard })
}
