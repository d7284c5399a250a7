package scatter

import (
	"maps"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// anchor stands for the shard of the row that a mention of a sharded table gives to a row of the result. An equality of
// shard keys ties one anchor to another: in each row that is left, both are the same shard.
type anchor struct{ tiedTo *anchor }

func (a *anchor) root() *anchor {
	for a != nil && a.tiedTo != nil {
		a = a.tiedTo
	}
	return a
}

// key describes an expression whose value is NULL, or else tells its anchor's shard. The zero value describes any other
// expression.
type key struct {
	anchor *anchor
	table  bind.Relation // of which it is the shard key, or else the primary key
	// primary says that it is the primary key, whose value one row of the table has on all shards together.
	primary  bool
	asText   bool // it has been cast to text since
	nullable bool
}

// keysOf returns the keys of a mention of a sharded table. If a migration has made the shard key nullable, any shard
// may have rows without one, which the guards of earlier releases let in.
func keysOf(alias string, table bind.Relation, a *anchor) keys {
	isNullableKey := func(c pgcatalog.Column) bool { return c.Name == table.Column && !c.NotNull }
	nullable := slices.ContainsFunc(table.Columns, isNullableKey)
	ks := keys{{alias, table.Column}: {anchor: a, table: table, nullable: nullable}}
	if primary := table.PrimaryKey; len(primary) == 1 && primary[0] != table.Column {
		ks[columnID{alias, primary[0]}] = key{anchor: a, table: table, primary: true}
	}
	return ks
}

// joins reports whether equal values of two keys are on one shard.
func (k key) joins(other key) bool {
	switch {
	case k.anchor == nil || other.anchor == nil:
		return false
	case k.primary || other.primary:
		return k.primary == other.primary && k.table.OID == other.table.OID
	case k.asText || other.asText:
		return (k.asText || k.table.TextKey()) && (other.asText || other.table.TextKey())
	}
	return k.table.SameKey(other.table)
}

// either describes a value that is that of one of two keys.
func (k key) either(other key) key {
	if !k.joins(other) || k.anchor.root() != other.anchor.root() {
		return key{}
	}
	k.nullable = k.nullable || other.nullable
	return k
}

// keys are the columns in scope that tell a shard.
type keys map[columnID]key

func (ks keys) with(more keys) keys {
	all := make(keys, len(ks)+len(more))
	maps.Copy(all, ks)
	maps.Copy(all, more)
	return all
}

func (ks keys) nullable() keys {
	all := make(keys, len(ks))
	for id, k := range ks {
		k.nullable = true
		all[id] = k
	}
	return all
}

// of describes an expression.
func (ks keys) of(n *ast.Node) key {
	if id, ok := columnIDOf(n); ok {
		return ks[id]
	}
	if cast := n.GetTypeCast(); isBuiltIn(cast.GetTypeName().GetNames(), "text") && cast.TypeName.ArrayBounds == nil {
		// The keys that join with themselves are those whose text is known to be what places a row.
		if k := ks.of(cast.Arg); k.joins(k) && !k.primary {
			k.asText = true
			return k
		}
	}
	if args := n.GetCoalesceExpr().GetArgs(); len(args) == 2 {
		first, second := ks.of(args[0]), ks.of(args[1])
		k := first.either(second)
		k.nullable = first.nullable && second.nullable
		return k
	}
	return key{}
}

func (ks keys) ofAll(exprs []*ast.Node) []key {
	return each.Map(exprs, ks.of)
}

// anchors are those of a relation that are free: tied neither to each other nor to a row outside of it.
type anchors []*anchor

// tie returns the anchors that are still free after conditions have been applied. It ties no others.
func (free anchors) tie(conditions []*ast.Node, ks keys) anchors {
	free = slices.Clone(free)
	for _, c := range conditions {
		e := c.GetAExpr()
		if e.GetKind() != ast.A_Expr_Kind_AEXPR_OP || !isBuiltIn(e.Name, "=") {
			continue
		}
		left, right := ks.of(e.Lexpr), ks.of(e.Rexpr)
		a, b := left.anchor.root(), right.anchor.root()
		if !slices.Contains(free, a) {
			a, b = b, a
		}
		if at := slices.Index(free, a); at >= 0 && a != b && left.joins(right) {
			a.tiedTo, free = b, slices.Delete(free, at, at+1)
		}
	}
	return free
}

// keepTogether reports whether rows that are equal in some expressions are on one shard.
func (free anchors) keepTogether(by []key) bool {
	return len(free) == 0 || len(free) == 1 && slices.ContainsFunc(by, func(k key) bool {
		return k.joins(k) && !k.nullable && k.anchor.root() == free[0]
	})
}
