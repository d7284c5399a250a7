package plan

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file lets statements be routed by a schema that lacks some DDL.

// describeDefinition gives Statement.Definition, after the statement's relations were noted.
func (a *analyzer) describeDefinition(tree *ast.Node) *bind.Definition {
	d := &bind.Definition{Relations: a.names.Relations, Created: a.created, OfTables: isOfTables(tree)}
	altersTable := tree.GetAlterTableStmt() != nil
	syntax.Walk(tree, func(node syntax.Message) bool {
		if name := indirectName(node); name != "" {
			d.Indirect = append(d.Indirect, name)
		}
		switch n := node.(type) {
		case *ast.FuncCall:
			d.Functions = append(d.Functions, bind.QualifiedName(n.Funcname))
		case *ast.CreateTrigStmt:
			d.Functions = append(d.Functions, bind.QualifiedName(n.Funcname))
		case *ast.DropStmt:
			d.Drops, d.Cascades = true, n.Behavior == ast.DropBehavior_DROP_CASCADE
		case *ast.AlterTableCmd:
			d.Cascades = d.Cascades || n.Behavior == ast.DropBehavior_DROP_CASCADE
			d.Enables = d.Enables || slices.Contains(enablingCommands, n.Subtype)
			d.OfTables = d.OfTables && slices.Contains(tableCommands, n.Subtype)
		case *ast.TableLikeClause:
			d.OfTables = false
		case *ast.Constraint:
			// A write of the parent would run the code that the table has already.
			acts := changesChildren(n.FkDelAction) || changesChildren(n.FkUpdAction)
			namesSequence := syntax.Option(n.Options, "sequence_name") != nil
			d.OfTables = d.OfTables && !(altersTable && acts) && !namesSequence
		}
		return true
	})
	return d
}

// changesChildren takes the action of a foreign key: cascade, set null, set default, or one that only checks.
func changesChildren(action string) bool { return action == "c" || action == "n" || action == "d" }

// isOfTables reports whether a statement is of a kind that may be bind.Definition.OfTables.
func isOfTables(tree *ast.Node) bool {
	switch n := tree.Node.(type) {
	case *ast.Node_IndexStmt, *ast.Node_VacuumStmt:
		return true
	case *ast.Node_CreateStmt:
		create := n.CreateStmt
		return len(create.InhRelations) == 0 && create.Partspec == nil && create.OfTypename == nil
	case *ast.Node_AlterTableStmt:
		return n.AlterTableStmt.Objtype == ast.ObjectType_OBJECT_TABLE
	case *ast.Node_DropStmt:
		return n.DropStmt.RemoveType == ast.ObjectType_OBJECT_TABLE || n.DropStmt.RemoveType == ast.ObjectType_OBJECT_INDEX
	case *ast.Node_RenameStmt:
		return n.RenameStmt.RenameType == ast.ObjectType_OBJECT_COLUMN
	case *ast.Node_CommentStmt:
		return n.CommentStmt.Objtype == ast.ObjectType_OBJECT_TABLE || n.CommentStmt.Objtype == ast.ObjectType_OBJECT_COLUMN
	}
	return false
}

// tableCommands are the parts of ALTER TABLE that change only the table's columns, constraints and storage.
var tableCommands = []ast.AlterTableType{
	ast.AlterTableType_AT_AddColumn, ast.AlterTableType_AT_DropColumn, ast.AlterTableType_AT_AlterColumnType,
	ast.AlterTableType_AT_ColumnDefault, ast.AlterTableType_AT_SetNotNull, ast.AlterTableType_AT_DropNotNull,
	ast.AlterTableType_AT_AddConstraint, ast.AlterTableType_AT_DropConstraint, ast.AlterTableType_AT_ValidateConstraint,
	ast.AlterTableType_AT_SetStatistics, ast.AlterTableType_AT_SetRelOptions, ast.AlterTableType_AT_ResetRelOptions,
}

var enablingCommands = []ast.AlterTableType{
	ast.AlterTableType_AT_EnableTrig, ast.AlterTableType_AT_EnableAlwaysTrig, ast.AlterTableType_AT_EnableTrigAll,
	ast.AlterTableType_AT_EnableTrigUser, ast.AlterTableType_AT_EnableRule, ast.AlterTableType_AT_EnableAlwaysRule,
}

// noCatalog is a schema that knows no name.
var noCatalog = bind.NewSchema(pgcatalog.Snapshot{}, nil)

// Doubt corrects r, as Route has filled it, for a schema that may be wrong about the statement's names. It keeps what
// their code does to the session, since DDL which adds to that has the schema replaced at once.
func (s *Statement) Doubt(path []string, r *Route) {
	assumed := reachOf(s, noCatalog, path)
	assumed.Sets, assumed.Missing = r.Sets, r.Missing
	assumed.Tables, assumed.Written, assumed.Unique, assumed.CallsUsers = r.Tables, r.Written, r.Unique, r.CallsUsers
	r.Reach = assumed
}

// PlainlyHome reports whether the home shard runs the statement as it is written, and it has no code or policy that the
// sidecar must judge. Its route then does not depend on the columns, indexes and constraints of its tables.
func (r *Route) PlainlyHome() bool {
	return r.Target == Home && r.Method == NoMethod && !r.Sharded && r.Code.Empty() && len(r.Policies) == 0
}
