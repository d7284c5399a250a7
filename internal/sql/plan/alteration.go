package plan

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Alteration is what DDL does that its result in the catalogs does not show. That result is judged before the commit.
type Alteration struct {
	Table    bind.Name // of ALTER TABLE; empty for other DDL
	Attaches bind.Name // the table that becomes a partition of it, if any
	Detaches bool      // a partition leaves it
	View     bool      // it defines a view, which only the home shard needs
	// DropsVnodeIndex says that it drops only the indexes of a move, which the shards that take no part in it lack.
	DropsVnodeIndex bool
	Locks           TableLocks

	functions   []bind.Name // that it calls for existing rows
	recomputed  []string    // the columns that get their values from USING
	foreignKeys []foreignKey
}

type foreignKey struct {
	to                bind.Name
	columns, referred []string // the latter empty for the primary key
}

// dropsVnodeIndex reports whether all objects are indexes with the names that the mover gives.
func dropsVnodeIndex(drop *ast.DropStmt) bool {
	return drop.RemoveType == ast.ObjectType_OBJECT_INDEX && !slices.ContainsFunc(drop.Objects, func(o *ast.Node) bool {
		name := bind.QualifiedName(o.GetList().GetItems()).Name
		return !strings.HasSuffix(strings.TrimRight(name, "0123456789"), "_ringside_idx")
	})
}

func (a *analyzer) noteAlteration(alter *ast.AlterTableStmt) {
	al := &a.Alteration
	al.Table = bind.RelationName(alter.Relation)
	var column string // whose definition is being read
	syntax.Walk(alter, func(node syntax.Message) bool {
		switch n := node.(type) {
		case *ast.AlterTableCmd:
			al.Locks.note(n, !alter.Relation.GetInh())
			if n.Subtype == ast.AlterTableType_AT_AttachPartition {
				al.Attaches = bind.RelationName(n.Def.GetPartitionCmd().GetName())
			}
			if n.Subtype == ast.AlterTableType_AT_AlterColumnType && n.Def.GetColumnDef().GetRawDefault() != nil {
				al.recomputed = append(al.recomputed, n.Name)
			}
			al.Detaches = al.Detaches || n.Subtype == ast.AlterTableType_AT_DetachPartition
			return n.Subtype != ast.AlterTableType_AT_ColumnDefault
		case *ast.ColumnDef:
			column = n.Colname
		case *ast.FuncCall:
			al.functions = append(al.functions, bind.QualifiedName(n.Funcname))
		case *ast.Constraint:
			if n.Contype == ast.ConstrType_CONSTR_FOREIGN {
				k := foreignKey{bind.RelationName(n.Pktable), syntax.Names(n.FkAttrs), syntax.Names(n.PkAttrs)}
				if len(k.columns) == 0 {
					k.columns = []string{column}
				}
				al.foreignKeys = append(al.foreignKeys, k)
				al.Locks.Referred = append(al.Locks.Referred, k.to)
			}
		}
		return true
	})
}

// NeedsSchema reports whether the alteration is judged by more than its table's name.
func (al *Alteration) NeedsSchema() bool {
	return len(al.functions) > 0 || len(al.recomputed) > 0 || len(al.foreignKeys) > 0 || al.Attaches.Name != ""
}

// RefersAcrossShards reports whether the rows of a foreign key may be on different shards, so that a shard can find it
// violated although it is not. The DDL then adds such a foreign key, or gives rows new shard keys.
func (al *Alteration) RefersAcrossShards(schema *bind.Schema, path []string) bool {
	from, _ := schema.Lookup(path, al.Table.Schema, al.Table.Name)
	if from.Placement == bind.PlacedSharded && slices.Contains(al.recomputed, from.Column) {
		return true
	}
	return slices.ContainsFunc(al.foreignKeys, func(k foreignKey) bool {
		switch to, _ := schema.Lookup(path, k.to.Schema, k.to.Name); {
		case to.Placement == bind.PlacedReference:
			return false
		case to.Placement != bind.PlacedSharded || from.Placement != bind.PlacedSharded:
			return to.Placement != bind.PlacedHome || from.Placement != bind.PlacedHome
		default:
			if len(k.referred) == 0 {
				k.referred = to.PrimaryKey
			}
			i := slices.Index(k.columns, from.Column)
			return i < 0 || i != slices.Index(k.referred, to.Column)
		}
	})
}
