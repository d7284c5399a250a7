package plan

import (
	"regexp"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// Defaults says what a statement does to the settings that new sessions start with.
type Defaults struct {
	Changes  bool   // it may change those of a role or a database
	Database string // that it names; empty: none
}

// defaultsOf returns the Defaults of DDL.
func defaultsOf(tree *ast.Node) Defaults {
	switch n := tree.Node.(type) {
	case *ast.Node_AlterDatabaseSetStmt:
		return Defaults{Changes: true, Database: n.AlterDatabaseSetStmt.Dbname}
	case *ast.Node_AlterRoleSetStmt:
		return Defaults{Changes: true, Database: n.AlterRoleSetStmt.Database}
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
