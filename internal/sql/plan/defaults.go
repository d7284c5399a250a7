package plan

import (
	"regexp"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// Defaults says what a statement does to new sessions: to the settings that they start with, and to who may open one.
type Defaults struct {
	Changes  bool   // it may change that for a role or a database
	Database string // that it names; empty: none
}

// defaultsOf returns the Defaults of DDL.
func defaultsOf(tree *ast.Node) Defaults {
	switch n := tree.Node.(type) {
	case *ast.Node_AlterDatabaseSetStmt:
		return Defaults{Changes: true, Database: n.AlterDatabaseSetStmt.Dbname}
	case *ast.Node_AlterRoleSetStmt:
		return Defaults{Changes: true, Database: n.AlterRoleSetStmt.Database}
	case *ast.Node_AlterRoleStmt, *ast.Node_DropRoleStmt, *ast.Node_AlterDatabaseStmt, *ast.Node_DropOwnedStmt:
		return Defaults{Changes: true}
	case *ast.Node_RenameStmt:
		return Defaults{Changes: n.RenameStmt.RenameType == ast.ObjectType_OBJECT_ROLE}
	case *ast.Node_GrantRoleStmt: // a role may have CONNECT, or a line in pg_hba.conf, by a membership
		return Defaults{Changes: !n.GrantRoleStmt.IsGrant}
	case *ast.Node_GrantStmt:
		return Defaults{Changes: !n.GrantStmt.IsGrant && n.GrantStmt.Objtype == ast.ObjectType_OBJECT_DATABASE}
	}
	return Defaults{}
}

// altersDefaults matches the body of a DO block that may change defaults. A migration that does not know the name of
// its database builds the statement there.
var altersDefaults = regexp.MustCompile(`(?i)\balter\s+(database|role|user)\b`)

// ForDatabase returns the text of a statement that has a Defaults.Database, with another quoted name in its place.
func ForDatabase(sql, quoted []byte) []byte {
	tokens := syntax.NewLexer(sql, false) // no literal precedes the name
	var previous syntax.Token
	for token := tokens.Next(); token.Kind != syntax.EndToken; token = tokens.Next() {
		if token.Is("database") && (previous.Is("alter") || previous.Is("in")) {
			name := tokens.Next()
			return slices.Concat(sql[:name.Start], quoted, sql[name.End:])
		}
		previous = token
	}
	return sql
}
