package bind

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// routine is the parsed body of a function.
type routine struct {
	syntax.Routine
	trees []*ast.Node // of Statements; nil for one that does not parse
}

func readRoutine(source string) *routine {
	r := &routine{Routine: syntax.ReadRoutine(source)}
	r.trees = each.Map(r.Statements, parseBounded)
	return r
}

// BlockStatements returns those of a DO block's statements that parse.
func BlockStatements(body string) []*ast.Node {
	return slices.DeleteFunc(readRoutine(body).trees, func(tree *ast.Node) bool { return tree == nil })
}

// parseBounded returns nil for a text that is no statement, or too large or too deep to parse.
func parseBounded(text string) *ast.Node {
	const maxStatement = 256 << 10
	var scanned syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(text), &scanned); err != nil || len(text) > maxStatement {
		return nil
	}
	tree, _ := syntax.Parse(text) // the caller goes by words instead
	return tree
}

// runsQuery reports whether a statement uses the rows of the relations that it names, unlike DDL.
func runsQuery(tree *ast.Node) bool {
	switch tree.Node.(type) {
	case *ast.Node_SelectStmt, *ast.Node_InsertStmt, *ast.Node_UpdateStmt, *ast.Node_DeleteStmt, *ast.Node_MergeStmt,
		*ast.Node_CallStmt, *ast.Node_CreateTableAsStmt, *ast.Node_RefreshMatViewStmt, *ast.Node_CopyStmt,
		*ast.Node_ExplainStmt, *ast.Node_DeclareCursorStmt, *ast.Node_PrepareStmt:
		return true
	}
	return false
}

// NoteBlock adds what the queries of a DO block in PL/pgSQL name, and returns the pieces that it cannot parse. It
// leaves DDL out, which may be repeated on each shard, and dynamic SQL, which only the server can tell of.
func (st *Names) NoteBlock(body string) (unread string) {
	r := readRoutine(body)
	st.KeyLocked = append(st.KeyLocked, r.keyLocksOfTables(body)...)
	st.MayLock |= r.hiddenLocks(body, true, true)
	for i, tree := range r.trees {
		if tree == nil {
			unread += r.Statements[i] + "\n"
		} else if runsQuery(tree) {
			for _, m := range st.note(tree) {
				st.Relations = append(st.Relations, RelationName(m))
			}
		}
	}
	return unread
}

// note adds the changes and the functions of a statement, and returns its mentions of relations.
func (st *Names) note(tree *ast.Node) (mentions []*ast.RangeVar) {
	outliner := NewOutliner(new(syntax.Scanned), nil)
	outliner.Outline(tree)
	syntax.Walk(tree, func(node syntax.Message) bool {
		st.NoteChange(node)
		switch n := node.(type) {
		case *ast.RangeVar:
			if outliner.Mention(nil, n) != nil { // and not a WITH query
				mentions = append(mentions, n)
			}
		case *ast.FuncCall:
			if name := QualifiedName(n.Funcname); !slices.Contains(st.Functions, name) {
				st.Functions = append(st.Functions, name)
			}
		case *ast.LockingClause, *ast.IntoClause:
			return false
		}
		return true
	})
	return mentions
}
