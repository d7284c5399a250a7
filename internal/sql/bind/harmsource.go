package bind

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// This file finds the harm in the source of a function in SQL or PL/pgSQL, by its words. A column or a variable that is
// named like a command can only make it find too much.

var (
	// utilityWords begin the statements other than queries and writes of rows. The server runs them only in a VOLATILE
	// function.
	utilityWords = []string{
		"abort", "alter", "analyse", "analyze", "checkpoint", "close", "cluster", "comment", "commit", "copy", "create",
		"deallocate", "discard", "do", "drop", "fetch", "grant", "import", "listen", "load", "lock", "move", "notify",
		"prepare", "reassign", "refresh", "reindex", "release", "reset", "revoke", "rollback", "savepoint", "security",
		"set", "start", "truncate", "unlisten", "vacuum",
	}
	// innerUtilityWords belong to such statements too, and count anywhere: RETURN QUERY and FOR can run the first two.
	innerUtilityWords = []string{"call", "explain", "cursor"}
	// beforeStatement are the tokens that a statement can follow.
	beforeStatement = []string{";", "begin", "then", "else", "loop"}
	writeWords      = []string{"insert", "update", "delete", "merge", "share"}
)

// readSource notes the functions that a source names, and returns the harm of the rest.
func (s *harmSearch) readSource(f *pgcatalog.Function, backslashes bool) (harm Harm) {
	const maxName = 63 // the server cuts longer ones
	lexer := syntax.NewLexer([]byte(f.Source), backslashes)
	var before syntax.Token
	var writes, namesCodeOnWrite bool
	for t, first := lexer.Next(), true; t.Kind != syntax.EndToken; first = false {
		name, after := t.Name(), lexer.Next()
		hidesName := t.Is("u") && after.Is("&") || len(name) > maxName
		if t.Is("execute") || t.Is("open") || hidesName || IsTemporarySchema(name) || s.codeOnRead.names[name] {
			harm |= harmOfUnseen(f)
		}
		if name != "" && (after.Is("(") || before.Is(".")) { // x.f may mean f(x)
			harm |= s.harmOfBuiltIn(name)
			s.callers[name] = append(s.callers[name], f)
		}
		if isVolatile(f) && name != "" {
			if isUtility(f, before, t, first) {
				return anyHarm
			}
			writes = writes || slices.ContainsFunc(writeWords, t.Is)
			namesCodeOnWrite = namesCodeOnWrite || s.codeOnWrite.names[name]
		}
		before, t = t, after
	}
	switch {
	case writes && namesCodeOnWrite:
		return anyHarm
	case writes:
		return harm | LikelyWrites
	}
	return harm
}

// isUtility reports whether t may be part of a utility statement. first says that no token is before it.
func isUtility(f *pgcatalog.Function, before, t syntax.Token, first bool) bool {
	begins := first || slices.ContainsFunc(beforeStatement, before.Is)
	createsTable := f.Language == "sql" && t.Is("into") && !before.Is("insert") && !before.Is("merge")
	return begins && slices.ContainsFunc(utilityWords, t.Is) || slices.ContainsFunc(innerUtilityWords, t.Is) || createsTable
}
