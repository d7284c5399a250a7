package sqlroute

import (
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sqltree"
)

// collect notes every relation, function and effect in a tree that the server will execute. mentions are the names that
// the outline has explained: it tells each one of a relation its index, and leaves out those of WITH queries.
func (a *analyzer) collect(tree sqltree.Message, mentions map[*ast.RangeVar]*item) {
	called := map[objectName]bool{}
	sqltree.Walk(tree, func(node sqltree.Message) bool {
		switch n := node.(type) {
		case *ast.RangeVar:
			if it := mentions[n]; it != nil {
				if it.with != nil {
					break
				}
				it.mention = len(a.relations)
			}
			a.relations = append(a.relations, relationName(n))
		case *ast.FuncCall:
			name := qualifiedName(n.Funcname)
			if !called[name] {
				called[name] = true
				a.functions = append(a.functions, name)
			}
			a.call(name, n.Args)
			a.usesOIDs = a.usesOIDs || strings.HasPrefix(name.name, "to_reg") || name.name == "format_type" ||
				name.name == "pg_typeof"
		case *ast.TypeName:
			a.usesOIDs = a.usesOIDs || strings.HasPrefix(qualifiedName(n.Names).name, "reg")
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
			a.Effects |= UsesCursor
			a.Name = n.CursorName
		case *ast.ExecuteStmt:
			a.Effects |= Writes | Opaque | Executes
			a.Name, a.home = n.Name, "PREPARE is kept in a session"
		case *ast.IntoClause:
			a.into(n)
			return false
		case *ast.LockingClause:
			a.Effects |= Locks
			return false // its names are aliases
		}
		return true
	})
}

func (a *analyzer) write(target *ast.RangeVar) {
	a.Effects |= Writes
	a.written = append(a.written, relationName(target))
	if target.Relname == "pg_settings" { // its rule turns UPDATE into set_config
		a.Effects |= ChangesSettings
		a.settings = []string{AnySetting}
	}
}

func (a *analyzer) call(name objectName, args []*ast.Node) {
	f := builtinOf(name)
	if f != setConfig || len(args) != 3 {
		a.Effects |= f.effects
		return
	}
	switch local := args[2].GetAConst().GetBoolval(); {
	case local == nil:
		a.Effects |= ChangesSettings | LocalSettings
	case local.Boolval:
		a.Effects |= LocalSettings
	default:
		a.Effects |= ChangesSettings
	}
	if setting, ok := operandOf(a.text, args[0]); ok {
		a.settingNames = append(a.settingNames, setting)
	} else {
		a.settings = []string{AnySetting}
	}
}
