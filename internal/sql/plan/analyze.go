package plan

import (
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/syntax"
)

// Analyze parses a statement. It is slow, may run on any goroutine, and never fails: a text that does not parse is a
// Query that may do anything.
func Analyze(text *syntax.Scanned) *Statement {
	tree, repeats, err := text.Tree()
	if err != nil {
		s := &Statement{Effects: bind.Writes | bind.Opaque | bind.CopyIn | bind.Alters, Unparsed: true}
		s.home, s.unconfined = "the statement does not parse", unparsable(err)
		s.search(string(text.Text))
		return s
	}
	a := analyzer{Statement: &Statement{Cacheable: true, unconfined: bind.NoKey}, text: text}
	a.repeats = repeats
	a.statement(tree)
	a.noteComputedSetting()
	a.noteSizes(tree)
	a.Reset = resetOf(tree)
	if query := tree.GetSelectStmt(); query != nil {
		a.noteSetConfig(query)
	}
	a.Own.note(tree, a.names.Changes)
	a.Own.dumpForm = hasDumpForm(tree)
	if a.Effects.Has(callsUnlisted) {
		a.fromCalls = (bind.Writes | bind.Opaque) &^ a.Effects
		a.Effects = a.Effects&^callsUnlisted | a.fromCalls
	}
	return a.Statement
}

// analyzer fills a Statement from a parse tree.
type analyzer struct {
	*Statement
	text    *syntax.Scanned
	repeats syntax.Repeats
}

const (
	shareLock = 5 // LockStmt.Mode
	wholeLock = 8 // likewise: ACCESS EXCLUSIVE
)

func (a *analyzer) statement(tree *ast.Node) {
	switch n := tree.Node.(type) {
	case *ast.Node_SelectStmt, *ast.Node_UpdateStmt, *ast.Node_DeleteStmt:
		a.method, a.Point = Scatter, syntax.PointOf(tree.GetSelectStmt(), a.text)
		if a.query(tree); tree.GetSelectStmt() != nil {
			a.Select = cacheable.Of(tree, a.text)
			a.noteSelect(tree)
		}
	case *ast.Node_InsertStmt:
		a.method = Insert
		if a.query(tree); len(a.names.Written) > 1 { // its WITH clause writes
			a.method = Scatter
		}
		a.noteRowCalls(n.InsertStmt.SelectStmt.GetSelectStmt().GetValuesLists())
	case *ast.Node_MergeStmt:
		a.method = Scatter
		a.query(tree)
	case *ast.Node_TransactionStmt:
		a.transaction(n.TransactionStmt)
	case *ast.Node_VariableSetStmt:
		a.set(n.VariableSetStmt)
	case *ast.Node_ConstraintsSetStmt:
		a.Kind, a.Tag, a.Effects = Set, "SET CONSTRAINTS", bind.LocalSettings
	case *ast.Node_VariableShowStmt:
		a.noteShow(n.VariableShowStmt)
	case *ast.Node_DiscardStmt:
		a.discard(n.DiscardStmt.Target)
	case *ast.Node_DeallocateStmt:
		a.Kind, a.Tag, a.Name = Deallocate, "DEALLOCATE", n.DeallocateStmt.Name
		if n.DeallocateStmt.Isall {
			a.Kind, a.Tag = DeallocateAll, "DEALLOCATE ALL"
		}
	case *ast.Node_ExplainStmt:
		a.explain(n.ExplainStmt)
	case *ast.Node_CopyStmt:
		a.copy(n.CopyStmt)
	case *ast.Node_DeclareCursorStmt:
		a.method = Cursor
		a.query(n.DeclareCursorStmt.Query)
		a.Name = n.DeclareCursorStmt.Portalname
		a.Effects |= bind.DeclaresCursor
		if n.DeclareCursorStmt.Options&bind.CursorWithHold != 0 {
			a.Effects |= bind.SessionState
		}
	case *ast.Node_FetchStmt:
		a.Name, a.Effects = n.FetchStmt.Portalname, bind.UsesCursor
	case *ast.Node_ClosePortalStmt:
		a.Name, a.Effects = n.ClosePortalStmt.Portalname, bind.SessionState
		if a.Name != "" {
			a.Effects |= bind.UsesCursor
		}
	case *ast.Node_PrepareStmt:
		a.query(n.PrepareStmt.Query)
		a.outline, a.unconfined, a.home = nil, prepared, "PREPARE is kept in a session"
		a.Name, a.Effects = n.PrepareStmt.Name, a.Effects&bind.Unlocks|bind.Prepares|bind.SessionState
		a.names.Written, a.names.Changes = nil, nil
		a.Parameters = 0 // they are those of EXECUTE
	case *ast.Node_ExecuteStmt:
		a.collect(tree, nil)
	case *ast.Node_CallStmt:
		a.collect(tree, nil)
		a.Effects |= bind.Writes | bind.Opaque
		a.Procedural = true
	case *ast.Node_DoStmt:
		a.Procedural = true
		a.block(n.DoStmt)
	case *ast.Node_CreateTableAsStmt:
		a.query(n.CreateTableAsStmt.Query)
		a.into(n.CreateTableAsStmt.Into)
		if n.CreateTableAsStmt.Objtype != ast.ObjectType_OBJECT_TABLE || a.Effects.Has(bind.Executes) {
			a.method = NoMethod
		}
	case *ast.Node_RefreshMatViewStmt:
		a.collect(tree, nil)
		a.Effects, a.names.Refreshes, a.home = bind.Writes, true, bind.HomeMaterializedViews
	case *ast.Node_LockStmt:
		a.collect(tree, nil)
		a.Effects, a.unconfined, a.method = bind.Locks, lockedTable, Lock
		a.BlocksWriters = n.LockStmt.Mode >= shareLock
		a.blocksReaders = n.LockStmt.Mode == wholeLock
		a.names.KeyLocked = bind.KeyLocksOf(n.LockStmt)
	case *ast.Node_ListenStmt, *ast.Node_UnlistenStmt:
		a.Effects, a.home, a.releases = bind.SessionState, bind.HomeNotifications, tree.GetUnlistenStmt() != nil
	case *ast.Node_NotifyStmt:
		a.home = bind.HomeNotifications
	case *ast.Node_LoadStmt:
		a.Effects, a.home = bind.Writes|bind.Opaque, "LOAD acts on a session"
	default:
		a.definition(tree)
	}
}

// query analyzes SELECT, INSERT, UPDATE, DELETE or MERGE, or the EXECUTE that stands in the place of one.
func (a *analyzer) query(tree *ast.Node) {
	o := bind.NewOutliner(a.text, a.repeats)
	a.outline = o.Outline(tree)
	a.collect(tree, o)
}

// noteRowCalls takes the rows of an INSERT's VALUES.
func (a *analyzer) noteRowCalls(rows []*ast.Node) {
	if len(rows) != 1 {
		return
	}
	syntax.Walk(rows[0], func(node syntax.Message) bool {
		if call, ok := node.(*ast.FuncCall); ok {
			a.rowCalls = append(a.rowCalls, bind.QualifiedName(call.Funcname))
		}
		_, subquery := node.(*ast.SelectStmt)
		return !subquery
	})
}

// block analyzes DO.
func (a *analyzer) block(do *ast.DoStmt) {
	option := func(name string) string { return syntax.Option(do.Args, name).GetArg().GetString_().GetSval() }
	a.Effects, a.unconfined, a.home = bind.Writes|bind.Opaque|bind.Alters, inBlock, "DO may use home tables"
	a.Defaults.Changes = altersDefaults.MatchString(option("as"))
	a.search(option("as"))
	if refusal := bind.RefuseMode(option("as")); refusal != nil {
		a.Kind, a.Refusal = Refused, refusal
	}
	if language := option("language"); language == "" || language == "plpgsql" {
		a.unread = a.names.NoteBlock(option("as"))
	}
}

// into notes that the statement stores its result in a new relation.
func (a *analyzer) into(into *ast.IntoClause) {
	a.Effects, a.method = a.Effects|bind.Writes, Scatter
	a.outline, a.unconfined, a.home = nil, storedResult, "it creates a relation on the home shard"
	if isTemporary(into.Rel) {
		a.Effects |= bind.SessionState
		a.temporary = into.Rel.Relname
	} else {
		a.created = bind.RelationName(into.Rel)
	}
}

func (a *analyzer) transaction(t *ast.TransactionStmt) {
	a.Name, a.Modes = t.SavepointName, modesOf(t.Options)
	if t.Chain {
		a.Effects = bind.Chain
	}
	switch t.Kind {
	case ast.TransactionStmtKind_TRANS_STMT_BEGIN:
		a.Kind, a.Tag = Begin, "BEGIN"
	case ast.TransactionStmtKind_TRANS_STMT_START:
		a.Kind, a.Tag = Begin, "START TRANSACTION"
	case ast.TransactionStmtKind_TRANS_STMT_COMMIT:
		a.Kind, a.Tag = Commit, "COMMIT"
	case ast.TransactionStmtKind_TRANS_STMT_ROLLBACK:
		a.Kind, a.Tag = Rollback, "ROLLBACK"
	case ast.TransactionStmtKind_TRANS_STMT_SAVEPOINT:
		a.Kind, a.Tag = Savepoint, "SAVEPOINT"
	case ast.TransactionStmtKind_TRANS_STMT_RELEASE:
		a.Kind, a.Tag = Release, "RELEASE"
	case ast.TransactionStmtKind_TRANS_STMT_ROLLBACK_TO:
		a.Kind, a.Tag = RollbackTo, "ROLLBACK"
	case ast.TransactionStmtKind_TRANS_STMT_PREPARE:
		a.Kind, a.Tag, a.Refusal = Refused, PrepareTag, errTwoPhase
	default:
		a.Kind, a.Refusal = Refused, errTwoPhase
	}
}

func (a *analyzer) set(set *ast.VariableSetStmt) {
	if a.refuseReserved(set) {
		return
	}
	a.Kind, a.Tag, a.Effects = Set, "SET", bind.ChangesSettings
	if set.IsLocal {
		a.Effects = bind.LocalSettings
	}
	a.Resets = set.Kind == ast.VariableSetKind_VAR_RESET_ALL || set.Kind == ast.VariableSetKind_VAR_RESET ||
		set.Kind == ast.VariableSetKind_VAR_SET_DEFAULT
	switch set.Kind {
	case ast.VariableSetKind_VAR_RESET_ALL:
		a.Tag, a.settings = "RESET", []string{AnySetting}
	case ast.VariableSetKind_VAR_RESET:
		a.Tag, a.settings = "RESET", []string{syntax.LowerASCII(set.Name)}
	case ast.VariableSetKind_VAR_SET_MULTI:
		prefix := "default_"
		if set.Name != "SESSION CHARACTERISTICS" {
			prefix, a.Effects, a.Modes = "", bind.LocalSettings, modesOf(set.Args)
			a.Modes.ImportsSnapshot = set.Name == "TRANSACTION SNAPSHOT"
		}
		for _, arg := range set.Args {
			if mode := arg.GetDefElem(); mode != nil {
				a.settings = append(a.settings, prefix+mode.Defname)
			}
		}
	default:
		a.settings = []string{syntax.LowerASCII(set.Name)}
		a.noteSetLocal(set)
		if len(set.Args) == 1 && a.Modes.set(a.settings[0], set.Args[0]) {
			a.Cacheable = false // the value may be a literal
		}
	}
	if a.Effects == bind.ChangesSettings {
		a.Session = &SettingForm{names: a.settings}
	}
}

// refuseReserved refuses the statement, and returns true, if set names one of ringside's own settings.
func (a *analyzer) refuseReserved(set *ast.VariableSetStmt) bool {
	refusal := bind.ReservedSetting(syntax.LowerASCII(set.Name))
	if refusal != nil {
		a.Kind, a.Refusal = Refused, refusal
	}
	return refusal != nil
}

func (a *analyzer) discard(what ast.DiscardMode) {
	switch what {
	case ast.DiscardMode_DISCARD_ALL:
		a.Kind, a.Tag, a.Effects = DiscardAll, "DISCARD ALL", bind.NoTransaction
	case ast.DiscardMode_DISCARD_TEMP:
		a.Effects, a.home, a.releases = bind.SessionState, bind.HomeTemporaryObjects, true
	case ast.DiscardMode_DISCARD_SEQUENCES:
		a.home, a.releases = bind.HomeSequences, true
	}
}

func (a *analyzer) explain(e *ast.ExplainStmt) {
	a.statement(e.Query)
	a.Effects &^= bind.DeclaresCursor
	switch {
	case syntax.Option(e.Options, "route") != nil:
		a.Kind, a.Effects, a.Verbose = ExplainRoute, 0, isOn(syntax.Option(e.Options, "verbose"))
		return
	case syntax.Option(e.Options, "analyze") == nil:
		// The server only plans the statement. EXECUTE still computes its arguments.
		if !a.Effects.Has(bind.Executes) {
			a.Effects &= bind.UsesCursor
		}
		a.names.Written, a.names.Changes = nil, nil
	}
	a.method, a.explains, a.Point, a.Select = NoMethod, true, nil, nil
}

// isOn reports whether a Boolean option is given and true.
func isOn(option *ast.DefElem) bool {
	value := syntax.LowerASCII(option.GetArg().GetString_().GetSval())
	return option != nil &&
		(option.Arg == nil || value == "true" || value == "on" || option.Arg.GetInteger().GetIval() == 1)
}

func (a *analyzer) copy(c *ast.CopyStmt) {
	if c.Query != nil {
		a.query(c.Query)
	} else {
		a.collect(c, nil)
		a.unconfined = copiedOut
	}
	if c.IsFrom {
		a.write(c.Relation)
		a.unconfined = copiedIn
	}
	if c.Filename != "" || c.IsProgram {
		a.home = "it uses a file or a program of the server"
		return
	}
	if a.method = Copy; c.IsFrom {
		a.Effects |= bind.CopyIn
	}
}

// search keeps code that is not parsed, and infers from its words what it may do to the session.
func (s *Statement) search(code string) {
	s.names.Body, s.unread = code, code
	isSeparator := func(r rune) bool { return r != '_' && (r < 'a' || r > 'z') }
	for word := range strings.FieldsFuncSeq(syntax.LowerASCII(code), isSeparator) {
		switch word {
		case "set", "reset", "set_config":
			s.Effects |= bind.ChangesSettings | bind.LocalSettings
			s.settings = []string{AnySetting}
		case "listen", "unlisten", "temp", "temporary", "pg_temp", "prepare", "hold":
			s.Effects |= bind.SessionState
		default:
			if s.signals = s.signals || bind.Signals(word); strings.Contains(word, "_advisory_") {
				s.Effects |= bind.BuiltinOf(bind.Name{Name: word}).Effects & (bind.SessionState | bind.Unlocks)
			}
		}
	}
	s.settings = bind.AppendCustomSettings(s.settings, code)
}
