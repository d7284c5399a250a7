package bind

import (
	"regexp"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// KeyLocksOf returns the relations that LOCK locks against the checks of foreign keys. lock may be nil.
func KeyLocksOf(lock *ast.LockStmt) (names []Name) {
	const exclusiveLock = 7
	if lock.GetMode() < exclusiveLock {
		return nil
	}
	for _, relation := range lock.Relations {
		names = append(names, RelationName(relation.GetRangeVar()))
	}
	return names
}

var (
	lockWords = regexp.MustCompile(`(?i)\bfor\s+update\b|\block\s`)
	// formatValues are the placeholders of format() that may stand for a value.
	formatValues = regexp.MustCompile(`%(\d+\$)?[sL]`)
)

// keyLocksBesideQueries returns Names.KeyLocked for the routine's LOCK statements, and for the dynamic SQL that its
// source spells out. It leaves out code with DDL, which runs on every shard.
func (r *routine) keyLocksBesideQueries(source string) (locked []Name) {
	if !lockWords.MatchString(source) || MayDefine(source) {
		return nil
	}
	for _, tree := range r.trees {
		locked = append(locked, KeyLocksOf(tree.GetLockStmt())...)
	}
	if !r.Dynamic {
		return locked
	}
	for _, tree := range lockingStrings(source) {
		names := Names{KeyLocked: KeyLocksOf(tree.GetLockStmt())}
		if runsQuery(tree) {
			names.note(tree)
		}
		locked = append(locked, names.KeyLocked...)
	}
	return locked
}

// lockingStrings parses the strings of a source that are whole statements, and have lockWords.
func lockingStrings(source string) (trees []*ast.Node) {
	lexer := syntax.NewLexer([]byte(source), false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if t.Kind != syntax.LiteralToken || !lockWords.Match(t.Text()) {
			continue
		}
		// The parser takes off any kind of quotes.
		for _, column := range parseBounded("select " + string(t.Text())).GetSelectStmt().GetTargetList() {
			text := column.GetResTarget().GetVal().GetAConst().GetSval().GetSval()
			if tree := parseBounded(formatValues.ReplaceAllString(text, "null")); tree != nil {
				trees = append(trees, tree)
			}
		}
	}
	return trees
}

// keyLocks takes those of Names.KeyLocked.
func (s *codeSearch) keyLocks(names []Name, in *frame) {
	for _, name := range names {
		if o := s.resolve(name, in); o != nil && s.schema.referenceIn(o.relation.row, map[uint32]bool{}) != "" {
			s.did.keyLocked = append(s.did.keyLocked, o.relation.row)
		}
	}
}
