package bind

import (
	"maps"
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// A trigger of a sharded table stays on its shard if the proof of proof.go confines each of its statements to the shard
// key of NEW or OLD. So this file finds the expressions that have that key, and puts $1 in their place.
//
// The order of statements is ignored: a variable has the key if every assignment to it gives the key. NULL counts as
// the key, since it leads to no row.

// keyness is what is known of a value.
type keyness = byte

const (
	notKey   keyness = iota
	keyValue         // the shard key of the row in question, with its text
	keyRow           // a row of the trigger's table that has this key
)

// frame is one call of a function.
type frame struct {
	names        map[string]keyness // variables, arguments and "$1"
	transitions  []string
	path         []string
	columnsFirst bool
}

func (f *frame) isTransition(r *ast.RangeVar) bool {
	return r.Schemaname == "" && slices.Contains(f.transitions, r.Relname)
}

// keeps reports whether a key has its text after it has been converted to a class of types.
func (s *codeSearch) keeps(class valueClass) bool {
	return s.own != nil && class != otherClass && (class == s.own.table.key.class || class == textClass)
}

// argumentsOf returns what is known of each argument of a call, in the order of the function's.
func (s *codeSearch) argumentsOf(f *pgcatalog.Function, given []*ast.Node, in *frame) []keyness {
	if s.own == nil {
		return nil
	}
	known := make([]keyness, len(f.Arguments))
	for i, n := range given {
		if named := n.GetNamedArgExpr(); named != nil {
			n, i = named.Arg, slices.IndexFunc(f.Arguments, func(a pgcatalog.Argument) bool { return a.Name == named.Name })
		}
		if i < 0 || i >= len(known) {
			continue
		}
		switch k, a := s.keynessOf(n, in), f.Arguments[i]; {
		case k == keyValue && s.keeps(classOfType(a.Type)), k == keyRow && a.Row == s.own.row.OID:
			known[i] = k
		}
	}
	return known
}

func (s *codeSearch) frameOf(f *pgcatalog.Function, arguments []keyness) *frame {
	in := &frame{names: map[string]keyness{}}
	for i, k := range arguments {
		in.names["$"+strconv.Itoa(i+1)], in.names[f.Arguments[i].Name] = k, k
	}
	return in
}

// findKeys adds the variables of a routine to a frame. It assumes the best of each, until no assignment refutes that.
func (s *codeSearch) findKeys(in *frame, r *routine) {
	if s.own == nil {
		return
	}
	for _, v := range r.Variables {
		k := s.keynessOfType(v.Type, in)
		if was, declared := in.names[v.Name]; declared && was != k {
			k = notKey
		}
		in.names[v.Name] = k
	}
	for changed := true; changed; {
		changed = false
		for _, a := range r.Assignments {
			if name, want := s.assigned(a.Target, in); want != notKey && !s.gives(a.Value, want, in) {
				in.forget(name)
				changed = true
			}
		}
	}
}

// forget takes a name's keyness away. An argument has two names, so all numbered ones lose it too, and the reverse.
func (f *frame) forget(name string) {
	for other := range f.names {
		if other == name || name[0] == '$' || other != "" && other[0] == '$' {
			f.names[other] = notKey
		}
	}
}

// assigned returns the variable whose keyness an assignment may end, and what the value must be to keep it.
func (s *codeSearch) assigned(target []string, in *frame) (name string, want keyness) {
	for len(target) > 1 && in.names[target[0]] == notKey { // it may be the label of a block
		target = target[1:]
	}
	switch {
	case len(target) == 1:
		return target[0], in.names[target[0]]
	case len(target) > 1 && target[1] == s.own.table.Column:
		return target[0], keyValue
	}
	return "", notKey
}

func (s *codeSearch) gives(expression string, want keyness, in *frame) bool {
	query := parseBounded("select " + expression).GetSelectStmt()
	targets := query.GetTargetList()
	return len(targets) == 1 && len(query.FromClause) == 0 && s.isAll(want, in, targets[0].GetResTarget().Val)
}

// keynessOfType returns what a variable of a type can be.
func (s *codeSearch) keynessOfType(words []string, in *frame) keyness {
	switch n := len(words); {
	case n == 1 && words[0] == "alias": // its assignments tell
		return keyValue
	case n == 1 && words[0] == "record", n == 1 && words[0] == s.own.row.Name,
		n >= 3 && words[n-1] == "rowtype" && words[n-3] == s.own.row.Name:
		return keyRow
	case n >= 5 && words[n-1] == "type":
		if o := s.resolve(Name{Name: words[n-5]}, in); o != nil {
			i := slices.Index(o.relation.columns, words[n-3])
			if i >= 0 && s.keeps(keyTypeOf(o.row.Columns[i]).class) {
				return keyValue
			}
		}
	case n == 1:
		lexer := syntax.NewLexer([]byte(words[0]), false)
		if s.keepsAs([]string{typeName(lexer.Next())}) {
			return keyValue
		}
	}
	return notKey
}

func (s *codeSearch) keepsAs(typeName []string) bool {
	o, ok := Operand{}.castTo(typeName, false)
	return ok && s.keeps(o.casts[0].class)
}

// isAll reports whether each of some expressions is NULL or has a keyness.
func (s *codeSearch) isAll(want keyness, in *frame, values ...*ast.Node) bool {
	return !slices.ContainsFunc(values, func(n *ast.Node) bool {
		return n != nil && !n.GetAConst().GetIsnull() && s.keynessOf(n, in) != want
	})
}

func (s *codeSearch) keynessOf(tree *ast.Node, in *frame) keyness {
	var choices []*ast.Node
	switch n := tree.GetNode().(type) {
	case *ast.Node_ParamRef:
		return in.names["$"+strconv.Itoa(int(n.ParamRef.Number))]
	case *ast.Node_ColumnRef:
		switch parts := syntax.Names(n.ColumnRef.Fields); {
		case len(parts) == 1 && parts[0] != "":
			return in.names[parts[0]]
		case len(parts) == 2 && in.names[parts[0]] == keyRow && parts[1] == s.own.table.Column:
			return keyValue
		}
	case *ast.Node_AIndirection:
		field := syntax.Names(n.AIndirection.Indirection)
		if s.keynessOf(n.AIndirection.Arg, in) == keyRow && slices.Equal(field, []string{s.own.table.Column}) {
			return keyValue
		}
	case *ast.Node_TypeCast:
		t := n.TypeCast.TypeName
		if s.keynessOf(n.TypeCast.Arg, in) == keyValue && len(t.Typmods)+len(t.ArrayBounds) == 0 &&
			s.keepsAs(syntax.Names(t.Names)) {
			return keyValue
		}
	case *ast.Node_CoalesceExpr:
		choices = n.CoalesceExpr.Args
	case *ast.Node_CaseExpr:
		for _, when := range n.CaseExpr.Args {
			choices = append(choices, when.GetCaseWhen().Result)
		}
		choices = append(choices, n.CaseExpr.Defresult)
	}
	for _, k := range []keyness{keyValue, keyRow} {
		if len(choices) > 0 && s.own != nil && s.isAll(k, in, choices...) {
			return k
		}
	}
	return notKey
}

// withoutHidden returns a frame without the variables that columns or aliases of a statement may hide.
func (s *codeSearch) withoutHidden(in *frame, tree *ast.Node, mentions []*ast.RangeVar) *frame {
	if !in.columnsFirst || s.own == nil {
		return in
	}
	visible := *in
	visible.names = maps.Clone(in.names)
	hide := func(names ...string) {
		for _, name := range names {
			delete(visible.names, name)
		}
	}
	insert := tree.GetInsertStmt()
	for _, m := range mentions {
		if insert != nil && m == insert.Relation && insert.OnConflictClause == nil && insert.ReturningClause == nil {
			continue
		}
		if o := s.resolve(RelationName(m), in); o != nil {
			hide(o.relation.columns...)
		}
		hide(m.Relname)
	}
	syntax.Walk(tree, func(node syntax.Message) bool {
		switch n := node.(type) {
		case *ast.Alias:
			hide(append(syntax.Names(n.Colnames), n.Aliasname)...)
		case *ast.CommonTableExpr:
			hide(syntax.Names(n.Aliascolnames)...)
		case *ast.SelectStmt:
			for _, target := range n.TargetList {
				hide(target.GetResTarget().Name)
			}
		case *ast.RangeFunction: // its columns are unknown
			maps.DeleteFunc(visible.names, func(name string, _ keyness) bool { return name == "" || name[0] != '$' })
		}
		return true
	})
	return &visible
}

// confined reports whether a statement uses only such rows of sharded tables as have the key of the row in question,
// or of a row of a transition table.
func (s *codeSearch) confined(tree *ast.Node, in *frame) bool {
	if s.own == nil {
		return false
	}
	rows := "(select * from " + s.ownName() + " where " + syntax.Quote(s.own.table.Column) + " = $1)"
	return s.provesOneKey(s.withKeys(tree, in, rows))
}

func (s *codeSearch) ownName() string { return syntax.Quote(s.own.row.Schema, s.own.row.Name) }

// sumsOverKeys reports whether a statement on transition tables writes the same if each shard runs it for its own rows.
// It does if what it writes for one shard key depends only on the rows of that key.
func (s *codeSearch) sumsOverKeys(tree *ast.Node, in *frame) bool {
	if s.own == nil {
		return true
	}
	tree = s.withKeys(tree, in, "(select * from "+s.ownName()+")")
	var target *ast.RangeVar
	var where **ast.Node
	switch n := tree.Node.(type) {
	case *ast.Node_UpdateStmt:
		target, where = n.UpdateStmt.Relation, &n.UpdateStmt.WhereClause
	case *ast.Node_DeleteStmt:
		target, where = n.DeleteStmt.Relation, &n.DeleteStmt.WhereClause
	case *ast.Node_InsertStmt:
		target = n.InsertStmt.Relation
	default:
		return false
	}
	table := s.schema.relation(nil, target.Schemaname, target.Relname)
	if table == nil || table.kind != shardedRelation {
		return false
	}
	key := syntax.Quote(table.table.Column)
	if insert := tree.GetInsertStmt(); insert != nil {
		columns := table.columns
		if len(insert.Cols) > 0 {
			columns = targetNames(insert.Cols)
		}
		rows := parseBounded("select * from (select) r where " + key + " = $1")
		from := rows.GetSelectStmt().FromClause[0].GetRangeSubselect()
		from.Subquery, from.Alias.Colnames, insert.SelectStmt = insert.SelectStmt, syntax.NameList(columns...), rows
		return s.provesOneKey(tree)
	}
	name := target.Relname
	if target.Alias != nil {
		name = target.Alias.Aliasname
	}
	both := parseBounded("select where " + syntax.Quote(name) + "." + key + " = $1 and true").GetSelectStmt().WhereClause
	if *where != nil {
		both.GetBoolExpr().Args[1] = *where
	}
	*where = both
	return s.provesOneKey(tree)
}

// withKeys returns a copy of a statement that has $1 for each key, a query for each transition table, and the schema of
// each relation.
func (s *codeSearch) withKeys(tree *ast.Node, in *frame, transition string) *ast.Node {
	tree = syntax.Clone(tree)
	outliner := NewOutliner(new(syntax.Scanned), nil)
	outliner.Outline(tree)
	syntax.Walk(tree, func(node syntax.Message) bool {
		switch n := node.(type) {
		case *ast.RangeVar:
			if o := s.resolve(RelationName(n), in); o != nil && outliner.Mention(nil, n) != nil {
				n.Schemaname = o.name.Schema
			}
		case *ast.SelectStmt:
			s.expandRows(n, in)
		case *ast.Node:
			switch r := n.GetRangeVar(); {
			case r != nil && in.isTransition(r):
				rows := parseBounded("select from " + transition + " " + syntax.Quote(r.Relname))
				n.Node = rows.GetSelectStmt().FromClause[0].Node
				if r.Alias != nil {
					n.GetRangeSubselect().Alias = r.Alias
				}
				return false
			case s.keynessOf(n, in) == keyValue && !hasSubquery(n):
				n.Node = &ast.Node_ParamRef{ParamRef: &ast.ParamRef{Number: 1}}
				return false
			case n.GetParamRef() != nil:
				n.GetParamRef().Number = 2
			}
		}
		return true
	})
	return tree
}

func hasSubquery(tree *ast.Node) (found bool) {
	syntax.Walk(tree, func(node syntax.Message) bool {
		_, is := node.(*ast.SubLink)
		found = found || is
		return !found
	})
	return found
}

// expandRows spells out new.* in a select list or in VALUES, as in INSERT INTO history SELECT new.*.
func (s *codeSearch) expandRows(query *ast.SelectStmt, in *frame) {
	expand := func(list []*ast.Node, value func(*ast.Node) *ast.Node, item func(*ast.Node) *ast.Node) (out []*ast.Node) {
		for _, n := range list {
			parts := syntax.Names(value(n).GetColumnRef().GetFields())
			if len(parts) != 2 || parts[1] != "" || in.names[parts[0]] != keyRow {
				out = append(out, n)
				continue
			}
			for _, column := range s.own.columns {
				ref := &ast.ColumnRef{Fields: syntax.NameList(parts[0], column)}
				out = append(out, item(&ast.Node{Node: &ast.Node_ColumnRef{ColumnRef: ref}}))
			}
		}
		return out
	}
	query.TargetList = expand(query.TargetList, func(n *ast.Node) *ast.Node { return n.GetResTarget().Val },
		func(n *ast.Node) *ast.Node {
			return &ast.Node{Node: &ast.Node_ResTarget{ResTarget: &ast.ResTarget{Val: n}}}
		})
	same := func(n *ast.Node) *ast.Node { return n }
	for _, row := range query.ValuesLists {
		row.GetList().Items = expand(row.GetList().Items, same, same)
	}
}

// provesOneKey reports whether a statement is confined to $1, as a key of the trigger's table.
func (s *codeSearch) provesOneKey(tree *ast.Node) bool {
	outliner := NewOutliner(new(syntax.Scanned), nil)
	outline := outliner.Outline(tree)
	relations := outliner.mentionAll(tree)
	outline.inCode = true
	proof := outline.Prove(s.schema, nil, relations)
	return proof.Failure.Reason == "" && proof.setsKey == nil && !slices.ContainsFunc(proof.keys, func(k keyOperand) bool {
		return k.operand.param != 1 || len(k.operand.casts) > 0 || k.use == comparedAny || k.as.loose || !s.keeps(k.as.class)
	})
}
