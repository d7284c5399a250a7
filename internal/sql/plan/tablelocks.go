package plan

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
)

// TableLocks are locks that ALTER TABLE is certain to take. A client's statement may take more.
type TableLocks struct {
	Exclusive bool        // its table, in ACCESS EXCLUSIVE mode
	Children  bool        // with the partitions and heirs of its table
	Columns   []string    // retyped or dropped; the tables that foreign keys join to them, in ACCESS EXCLUSIVE mode
	Dropped   []string    // constraints; likewise
	Referred  []bind.Name // by new foreign keys; these and its table, in SHARE ROW EXCLUSIVE mode
}

// Empty reports whether no lock is known.
func (l *TableLocks) Empty() bool { return !l.Exclusive && len(l.Referred) == 0 }

func (l *TableLocks) note(cmd *ast.AlterTableCmd, only bool) {
	recursive := false
	switch cmd.Subtype {
	case ast.AlterTableType_AT_AlterColumnType, ast.AlterTableType_AT_DropColumn:
		l.Columns = append(l.Columns, cmd.Name)
		recursive = true
	case ast.AlterTableType_AT_DropConstraint:
		l.Dropped = append(l.Dropped, cmd.Name)
	case ast.AlterTableType_AT_AddColumn, ast.AlterTableType_AT_ColumnDefault,
		ast.AlterTableType_AT_SetNotNull, ast.AlterTableType_AT_DropNotNull, ast.AlterTableType_AT_SetExpression:
		recursive = true
	case ast.AlterTableType_AT_AddConstraint:
		if cmd.Def.GetConstraint().GetContype() == ast.ConstrType_CONSTR_FOREIGN {
			return
		}
	default:
		if !slices.Contains(exclusiveCommands, cmd.Subtype) {
			return
		}
	}
	l.Exclusive = true
	l.Children = l.Children || (recursive && !only)
}

// exclusiveCommands lock their own table in ACCESS EXCLUSIVE mode, and not always its children.
var exclusiveCommands = []ast.AlterTableType{
	ast.AlterTableType_AT_SetLogged, ast.AlterTableType_AT_SetUnLogged, ast.AlterTableType_AT_SetAccessMethod,
	ast.AlterTableType_AT_SetTableSpace, ast.AlterTableType_AT_ReplicaIdentity,
	ast.AlterTableType_AT_ChangeOwner, ast.AlterTableType_AT_EnableRowSecurity, ast.AlterTableType_AT_DisableRowSecurity,
}
