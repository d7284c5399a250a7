package plan

import (
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// collect notes every relation, function and effect in a tree that the server will execute. o has outlined the
// tree, or is nil.
func (a *analyzer) collect(tree syntax.Message, o *bind.Outliner) {
	called := map[bind.Name]bool{}
	syntax.Walk(tree, func(node syntax.Message) bool {
		a.names.NoteChange(node)
		a.shardTraits.note(node)
		switch n := node.(type) {
		case *ast.RangeVar:
			a.names.Relations = o.Mention(a.names.Relations, n)
		case *ast.FuncCall:
			name := bind.QualifiedName(n.Funcname)
			if !called[name] {
				called[name] = true
				a.names.Functions = append(a.names.Functions, name)
			}
			a.call(name, n.Args)
			a.usesOIDs = a.usesOIDs || strings.HasPrefix(name.Name, "to_reg") || name.Name == "format_type" ||
				name.Name == "pg_typeof"
		case *ast.A_Indirection:
			a.noteSizeField(n)
		case *ast.TypeName:
			a.usesOIDs = a.usesOIDs || strings.HasPrefix(bind.QualifiedName(n.Names).Name, "reg")
		case *ast.ParamRef:
			a.Parameters = max(a.Parameters, int(n.Number))
		case *ast.InsertStmt:
			a.write(n.Relation)
		case *ast.UpdateStmt:
			a.write(n.Relation)
		case *ast.DeleteStmt:
			a.write(n.Relation)
		case *ast.MergeStmt:
			a.write(n.Relation)
		case *ast.CurrentOfExpr:
			a.Effects |= bind.UsesCursor
			a.Name = n.CursorName
		case *ast.ExecuteStmt:
			a.Effects |= bind.Writes | bind.Opaque | bind.Executes
			a.Name, a.home = n.Name, "PREPARE is kept in a session"
		case *ast.IntoClause:
			a.into(n)
			return false
		case *ast.LockingClause:
			a.Effects |= bind.Locks
			return false // its names are aliases
		}
		return true
	})
}

func (a *analyzer) write(target *ast.RangeVar) {
	a.Effects |= bind.Writes
	a.names.Written = append(a.names.Written, bind.RelationName(target))
	if target.Relname == "pg_settings" { // its rule turns UPDATE into set_config
		a.Effects |= bind.ChangesSettings
		a.settings = []string{AnySetting}
	}
}

func (a *analyzer) call(name bind.Name, args []*ast.Node) {
	f := bind.BuiltinOf(name)
	if f.Unlisted() {
		a.signals = a.signals || bind.Signals(name.Name)
		a.Effects |= callsUnlisted
		return
	}
	if f.Home == bind.HomeAdvisoryLocks && !f.Effects.Has(bind.SessionState) {
		a.Effects |= bind.Locks
	}
	if !f.SetsConfig() || len(args) != 3 {
		a.Effects |= f.Effects
		return
	}
	switch local := args[2].GetAConst().GetBoolval(); {
	case local == nil:
		a.Effects |= bind.ChangesSettings | bind.LocalSettings
	case local.Boolval:
		a.Effects |= bind.LocalSettings
	default:
		a.Effects |= bind.ChangesSettings
	}
	if setting, ok := bind.OperandOf(a.text, args[0]); ok {
		a.settingNames = append(a.settingNames, setting)
	} else {
		a.settings = []string{AnySetting}
	}
}
