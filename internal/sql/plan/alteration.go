package plan

import (
	"regexp"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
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
	// ServerWide says that it changes only what all databases of a server share: roles, tablespaces, or the rights
	// to parameters.
	ServerWide bool
	Locks      TableLocks

	functions   []bind.Name // that it calls for existing rows
	indirect    []string    // see indirectName
	validated   []string    // the constraints that it checks for existing rows
	recomputed  []string    // the columns that get their values from USING
	foreignKeys []foreignKey
}

type foreignKey struct {
	to                bind.Name
	columns, referred []string // the latter empty for the primary key
}

// vnodeIndex matches the names that the mover gives its indexes, and that REINDEX CONCURRENTLY gives their copies.
var vnodeIndex = regexp.MustCompile(`_ringside_idx[0-9]*(_cc(new|old)[0-9]*)?$`)

// dropsVnodeIndex reports whether all objects are indexes with such names.
func dropsVnodeIndex(drop *ast.DropStmt) bool {
	return drop.RemoveType == ast.ObjectType_OBJECT_INDEX && !slices.ContainsFunc(drop.Objects, func(o *ast.Node) bool {
		return !vnodeIndex.MatchString(bind.QualifiedName(o.GetList().GetItems()).Name)
	})
}

func (a *analyzer) noteAlteration(alter *ast.AlterTableStmt) {
	al := &a.Alteration
	al.Table = bind.RelationName(alter.Relation)
	var column string // whose definition is being read
	syntax.Walk(alter, func(node syntax.Message) bool {
		if name := indirectName(node); name != "" {
			al.indirect = append(al.indirect, name)
		}
		switch n := node.(type) {
		case *ast.AlterTableCmd:
			al.Locks.note(n, !alter.Relation.GetInh())
			if n.Subtype == ast.AlterTableType_AT_AttachPartition {
				al.Attaches = bind.RelationName(n.Def.GetPartitionCmd().GetName())
			}
			if n.Subtype == ast.AlterTableType_AT_AlterColumnType && n.Def.GetColumnDef().GetRawDefault() != nil {
				al.recomputed = append(al.recomputed, n.Name)
			}
			if n.Subtype == ast.AlterTableType_AT_ValidateConstraint {
				al.validated = append(al.validated, n.Name)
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

// indirectName returns the text by which a node may call a function without naming it, or nothing.
func indirectName(node syntax.Message) string {
	switch n := node.(type) {
	case *ast.A_Expr:
		return bind.QualifiedName(n.Name).Name
	case *ast.TypeName:
		return bind.QualifiedName(n.Names).Name
	case *ast.TypeCast:
		return "::"
	case *ast.AlterTableCmd:
		if n.Subtype == ast.AlterTableType_AT_AlterColumnType {
			return "::"
		}
	case *ast.CaseExpr:
		if n.Arg != nil {
			return "="
		}
	case *ast.A_Indirection:
		return "." + strings.Join(syntax.Names(n.Indirection), ".")
	case *ast.ColumnRef:
		if len(n.Fields) > 1 { // t.f may mean f(t)
			return "." + bind.QualifiedName(n.Fields).Name
		}
	}
	return ""
}

// NeedsSchema reports whether the alteration is judged by more than its table's name. newCode says that its transaction
// may have defined or changed a function, an operator, a cast or a domain.
func (al *Alteration) NeedsSchema(newCode bool) bool {
	computes := len(al.functions) > 0 || len(al.recomputed) > 0 || len(al.validated) > 0
	mayCallNewCode := newCode && len(al.indirect) > 0
	return computes || mayCallNewCode || len(al.foreignKeys) > 0 || al.Attaches.Name != ""
}

// code returns what the alteration runs for existing rows. Called has all of its needs.
func (al *Alteration) code(schema *bind.Schema, path []string) bind.CodeRun {
	run := schema.CodeOf(&bind.Names{Functions: al.functions}, path)
	var unnamed bind.CodeRun
	if len(al.indirect) > 0 {
		schema.AddIndirectCode(&unnamed, []byte(strings.Join(al.indirect, " ")))
	}
	run.Called = slices.Concat(run.Called, unnamed.Needs, al.validatedCode(schema, path))
	return run
}

// validatedCode returns the needs of the constraints that the alteration validates.
func (al *Alteration) validatedCode(schema *bind.Schema, path []string) []bind.Code {
	if len(al.validated) == 0 {
		return nil
	}
	table, _ := schema.Lookup(path, al.Table.Schema, al.Table.Name)
	return slices.DeleteFunc(schema.CodeOfTable(table.OID, pgcatalog.OnInsert), func(c bind.Code) bool {
		return c.Kind != "constraint" || !slices.Contains(al.validated, c.Name)
	})
}

// RefersAcrossShards reports whether the rows of a foreign key may be on different shards, so that a shard can find it
// violated although it is not. The DDL then adds or validates such a foreign key, or gives rows new shard keys.
func (al *Alteration) RefersAcrossShards(schema *bind.Schema, path []string) bool {
	from, _ := schema.Lookup(path, al.Table.Schema, al.Table.Name)
	if from.Placement == bind.PlacedSharded && slices.Contains(al.recomputed, from.Column) {
		return true
	}
	table := bind.Name{Schema: from.Schema, Name: from.Name}
	for _, constraint := range al.validated {
		if schema.MayReferAcross(table, constraint) || schema.RefersFromHome(table, constraint) {
			return true
		}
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
