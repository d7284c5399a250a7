package bind

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file reads one statement of a function.

// CursorWithHold is the bit of WITH HOLD in the options of a parsed DECLARE.
const CursorWithHold = 0x20

// statement takes one statement of a function.
func (s *codeSearch) statement(tree *ast.Node, text string, in *frame) {
	switch n := tree.Node.(type) {
	case *ast.Node_NotifyStmt:
		s.did.effects |= Notifies
		return
	case *ast.Node_VariableSetStmt:
		s.did.effects |= settingEffects(n.VariableSetStmt.IsLocal)
		return
	case *ast.Node_ListenStmt, *ast.Node_UnlistenStmt:
		s.needHome("LISTEN")
		return
	case *ast.Node_LockStmt:
		s.lock(n.LockStmt, in)
		return
	case *ast.Node_PrepareStmt, *ast.Node_DeallocateStmt:
		s.needHome("PREPARE")
	case *ast.Node_DeclareCursorStmt:
		if n.DeclareCursorStmt.Options&CursorWithHold != 0 {
			s.needHome("a cursor WITH HOLD")
		}
	}
	if !runsQuery(tree) {
		return
	}
	var names Names
	mentions := names.note(tree)
	in = s.withoutHidden(in, tree, mentions)
	s.calls(tree, in)
	for _, c := range names.Changes {
		if o := s.resolve(c.Relation, in); o != nil {
			s.did.changes = append(s.did.changes, change{o.relation, c})
		}
	}
	for _, name := range names.Locked {
		if o := s.resolve(name, in); o != nil {
			if table := s.schema.referenceIn(o.relation.row, map[uint32]bool{}); table != "" {
				s.needHome("the row locks of " + table)
			}
		}
	}
	s.keyLocks(names.KeyLocked, in)
	s.mentions(tree, mentions, in)
	for _, called := range s.operators {
		f := called.function.overloads[0]
		if slices.ContainsFunc(f.Operators, func(name string) bool { return strings.Contains(text, name) }) {
			s.function(called, nil)
		}
	}
}

func settingEffects(local bool) Effects {
	if local {
		return LocalSettings
	}
	return ChangesSettings
}

// mentions takes the relations that a statement names.
func (s *codeSearch) mentions(tree *ast.Node, mentions []*ast.RangeVar, in *frame) {
	var sharded []*object
	transitions := false
	for _, m := range mentions {
		switch o := s.resolve(RelationName(m), in); {
		case in.isTransition(m):
			transitions = true
		case o == nil:
			s.needHome("the temporary table " + m.Relname)
		case o.relation.kind == shardedRelation:
			sharded = append(sharded, o)
			s.policies(o.relation)
		default:
			s.relation(o)
		}
	}
	s.did.byKey = s.did.byKey || len(sharded) > 0
	if len(sharded) > 0 && !s.confined(tree, in) {
		s.needAllRows(sharded[0].relation.table)
	}
	if transitions && !s.sumsOverKeys(tree, in) {
		s.did.once = cmp.Or(s.did.once, "looks at all rows of a statement together")
	}
}

// resolve finds a relation that code names. The caller's search path is unknown, so any schema will do at last.
func (s *codeSearch) resolve(name Name, in *frame) *object {
	if r := s.schema.relation(in.path, name.Schema, name.Name); r != nil && r.row != nil {
		return cmp.Or(s.relations[r.row.OID], &object{name: name, relation: r, row: r.row})
	} else if r == anyCatalogRelation {
		return &object{name: name, relation: r, row: noRow}
	}
	o, _ := each.Find(s.withName(name), func(o *object) bool { return o.relation != nil })
	return o
}

// withName returns the objects that have a name, in any schema unless it has one.
func (s *codeSearch) withName(name Name) []*object {
	return each.Filter(s.named(firstWord(name.Name)), func(o *object) bool {
		return o.name.Name == name.Name && (name.Schema == "" || o.name.Schema == name.Schema)
	})
}

// calls takes the functions that a statement calls.
func (s *codeSearch) calls(tree *ast.Node, in *frame) {
	syntax.Walk(tree, func(node syntax.Message) bool {
		n, ok := node.(*ast.FuncCall)
		if !ok {
			return true
		}
		name := QualifiedName(n.Funcname)
		if name.Schema == "" || IsSystemSchema(name.Schema) {
			s.builtin(name.Name, n.Args, in)
		}
		for _, o := range s.withName(name) {
			if o.relation == nil && !IsSystemSchema(o.name.Schema) {
				s.function(o, s.argumentsOf(o.function.overloads[0], n.Args, in))
			}
		}
		return true
	})
}

// builtin takes a call of a built-in function. Its arguments and their frame may be unknown.
func (s *codeSearch) builtin(name string, arguments []*ast.Node, in *frame) {
	first, constant := "", false
	if len(arguments) > 0 {
		value := cmp.Or(arguments[0].GetTypeCast().GetArg(), arguments[0]).GetAConst().GetSval()
		first, constant = value.GetSval(), value != nil
	}
	switch b := BuiltinOf(Name{Name: name}); {
	case name == "pg_notify":
		s.did.effects |= Notifies
	case Signals(name):
		s.did.signals = true
	case name == "nextval" && constant && s.sequenceNamed(first, in) != nil:
		s.draw(s.sequenceNamed(first, in).name.String())
	case b.SetsConfig():
		s.did.effects |= settingEffects(len(arguments) == 3 && arguments[2].GetAConst().GetBoolval().GetBoolval())
		if !constant {
			s.did.effects |= UnnamedSettings
		}
	case b.Queries:
		s.did.dynamic = cmp.Or(s.did.dynamic, "any table, by "+name)
	case b.Home == HomeSizes:
		s.did.measures = true
	case b.Home != "":
		s.needHome(name + ", and " + b.Home)
	}
}

func (s *codeSearch) sequenceNamed(text string, in *frame) *object {
	var name Name
	lexer := syntax.NewLexer([]byte(text), false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if !t.Is(".") {
			name = Name{name.Name, t.Name()}
		}
	}
	if o := s.resolve(name, in); o != nil && o.row.Kind == "S" {
		return o
	}
	return nil
}
