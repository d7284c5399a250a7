package bind

import (
	"regexp"
	"slices"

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

// HiddenLocks are the kinds of lock that code may take on tables which only the server can name.
type HiddenLocks uint8

// The kinds. A row lock has two parts, since code may take one from its own text and the other from an argument.
const (
	HiddenTableLock HiddenLocks = 1 << iota // by LOCK
	hiddenQuery
	hiddenForUpdate

	HiddenRowLock = hiddenQuery | hiddenForUpdate
	AnyHiddenLock = HiddenTableLock | HiddenRowLock
)

// Complete returns the kinds of which l has all parts.
func (l HiddenLocks) Complete() HiddenLocks {
	if l&HiddenRowLock != HiddenRowLock {
		return l &^ HiddenRowLock
	}
	return l
}

// In the arguments of a Bind, the last byte of a length may look like a letter before the first word. TABLE counts as
// a query only if no more than a name and a locking clause follow, which leaves out DDL.
var (
	tableLockWords = regexp.MustCompile(`(?i)lock\s`)
	queryWords     = regexp.MustCompile(`(?i)select\b|table\s+[^\s'$]+\s*(['$\x00]|for\s|$)`)
	forUpdateWords = regexp.MustCompile(`(?i)for\s+update`)
)

// LocksIn returns the locks, and the parts of locks, of which a text has the words.
func LocksIn(text []byte) (locks HiddenLocks) {
	if tableLockWords.Match(text) {
		locks |= HiddenTableLock
	}
	if queryWords.Match(text) {
		locks |= hiddenQuery
	}
	if forUpdateWords.Match(text) {
		locks |= hiddenForUpdate
	}
	return locks
}

// LocksInStrings is LocksIn for the string literals of a source, from which code may put statements together.
func LocksInStrings(source []byte) HiddenLocks {
	var all []byte
	lexer := syntax.NewLexer(source, false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if t.Kind == syntax.LiteralToken {
			all = append(all, t.Text()...)
		}
	}
	return LocksIn(all)
}

// hiddenLocks returns those of the SQL that the routine reads from tables, of its strings if any code may run them, and
// of its LOCK statements if the shard is to tell which of them have run.
func (r *routine) hiddenLocks(source string, runsStrings, ofStatements bool) (locks HiddenLocks) {
	if r.executesData(source) {
		return AnyHiddenLock
	}
	if runsStrings {
		locks = LocksInStrings([]byte(source))
	}
	if ofStatements && slices.ContainsFunc(r.trees, func(tree *ast.Node) bool { return tree.GetLockStmt() != nil }) {
		locks |= HiddenTableLock
	}
	return locks
}

// keyLocksOfTables returns Names.KeyLocked for the routine's LOCK statements. It leaves out code with DDL, which may
// run on every shard, and whose locks the shards compare afterwards.
func (r *routine) keyLocksOfTables(source string) (locked []Name) {
	for _, tree := range r.trees {
		locked = append(locked, KeyLocksOf(tree.GetLockStmt())...)
	}
	if len(locked) > 0 && MayDefine(source) {
		return nil
	}
	return locked
}

// keyLocks takes those of Names.KeyLocked.
func (s *codeSearch) keyLocks(names []Name, in *frame) {
	for _, name := range names {
		if o := s.resolve(name, in); o != nil && s.schema.referenceIn(o.relation.row, map[uint32]bool{}) != "" {
			s.did.keyLocked = append(s.did.keyLocked, o.relation.row)
		}
	}
}
