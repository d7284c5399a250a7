package bind

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file finds the table locks of code, which hold only on the shard that runs it.

// lock takes a LOCK statement of a function. The modes below SHARE UPDATE EXCLUSIVE do not conflict with each other.
// Whoever they do conflict with locks a sharded or a reference table on every shard, so one shard is enough for them.
func (s *codeSearch) lock(lock *ast.LockStmt, in *frame) {
	const shareUpdateExclusive = 4
	for _, named := range lock.Relations {
		s.lockRelation(s.resolve(RelationName(named.GetRangeVar()), in), lock.Mode >= shareUpdateExclusive, nil)
	}
}

// lockRelation takes the lock of a relation, which for a view is that of its tables. views are those that lead to it.
func (s *codeSearch) lockRelation(o *object, excludes bool, views []*object) {
	if o == nil || slices.Contains(views, o) {
		return
	}
	switch r := o.relation; {
	case o.row.Kind == "v":
		for _, oid := range o.row.Uses.Relations {
			s.lockRelation(s.relations[oid], excludes, append(views, o))
		}
	case r.kind == shardedRelation && excludes:
		s.did.locked = cmp.Or(s.did.locked, r.table)
	case r.kind == referenceRelation && excludes, r.kind == homeRelation:
		s.needHome("a lock on the table " + o.name.String())
	}
}

// unaudited returns the conduct of code whose statement the shard does not check afterwards, or only before that code
// has run, as for a deferred trigger. What such a check would have to tell then counts as a use of all rows.
func (c conduct) unaudited() conduct {
	switch {
	case c.sharded != "":
	case c.locked != nil:
		c.sharded, c.shardedTable = "a lock on "+c.locked.Name+", which would hold on one shard only", c.locked.Name
	case c.measures:
		c.sharded = sizeOfAnyTable
	}
	return c
}

// executesData reports whether the routine may run SQL that it has read from a table, or from the row of its trigger.
// Such a text may lock anything. A value that the routine quotes is no SQL, and neither is a part of its own DDL.
func (r *routine) executesData(source string) bool {
	if !r.Dynamic {
		return false
	}
	data, all := r.variablesWithData(), tokensOf(source)
	for i := range all {
		if !all.is(i, "execute") || all.is(i+1, "function", "procedure", "on") {
			continue
		}
		end := i
		for end < len(all) && !all.is(end, ";", "into", "using", "loop") {
			end++
		}
		if text := all[i+1 : end]; !text.beginsWithDDL() && text.hasUnquoted(data) {
			return true
		}
	}
	return false
}

// variablesWithData returns the names that may stand for what the routine has read from a user's table. The word SELECT
// is among them if it reads any.
func (r *routine) variablesWithData() []string {
	data := []string{"new", "old"}
	reads := slices.ContainsFunc(r.trees, func(tree *ast.Node) bool {
		return tree == nil || runsQuery(tree) && slices.ContainsFunc(new(Names).note(tree), isUsersRelation)
	})
	if reads {
		data = append(data, "select")
	}
	// A target is missing where the source is not understood.
	assignments := each.Filter(r.Assignments, func(a syntax.Assignment) bool { return len(a.Target) > 0 })
	var withDDL []string
	for _, a := range assignments {
		if tokensOf(a.Value).beginsWithDDL() {
			withDDL = append(withDDL, a.Target[0])
		}
	}
	for known := 0; known < len(data); {
		known = len(data)
		for _, a := range assignments {
			if !slices.Contains(withDDL, a.Target[0]) && (reads && a.Value == "" || tokensOf(a.Value).hasUnquoted(data)) {
				data = each.AppendNew(data, a.Target[0])
			}
		}
	}
	return data
}

func isUsersRelation(m *ast.RangeVar) bool {
	return !IsSystemSchema(m.Schemaname) && !strings.HasPrefix(m.Relname, "pg_")
}

// beginsWithDDL reports whether an expression builds a text that begins with a command of DDL.
func (all tokens) beginsWithDDL() bool {
	if all.is(0, "format") && all.is(1, "(") {
		all = all[2:]
	}
	text, _ := all.at(0).StringValue()
	at := definitionWords.FindStringIndex(strings.ToLower(strings.TrimSpace(string(text))) + " ")
	return at != nil && at[0] == 0
}

// hasUnquoted reports whether an expression has one of the names outside of the calls that quote their arguments.
func (all tokens) hasUnquoted(names []string) bool {
	for i := 0; i < len(all); i++ {
		switch {
		case all.is(i, "format") && all.is(i+1, "("):
			arguments := all[i+2:].arguments()
			if slices.ContainsFunc(unquotedArguments(arguments), func(a tokens) bool { return a.hasUnquoted(names) }) {
				return true
			}
			i += 1 + lengthOf(arguments)
		case all.is(i, "quote_ident", "quote_literal", "quote_nullable") && all.is(i+1, "("):
			i += 1 + lengthOf(all[i+2:].arguments())
		case slices.Contains(names, all[i].Name()) && !all.is(i-1, "."):
			return true
		}
	}
	return false
}

// lengthOf counts the tokens of the arguments of a call, with their commas and the closing bracket.
func lengthOf(arguments []tokens) (n int) {
	for _, a := range arguments {
		n += len(a) + 1
	}
	return n
}

// unquotedArguments returns those arguments of format that it may copy to its result as they are.
func unquotedArguments(arguments []tokens) (unquoted []tokens) {
	pattern, constant := arguments[0].constant()
	if !constant {
		return arguments
	}
	for i, after := range strings.Split(strings.ReplaceAll(pattern, "%%", ""), "%")[1:] {
		switch {
		case strings.HasPrefix(after, "I"), strings.HasPrefix(after, "L"):
		case strings.HasPrefix(after, "s") && i+1 < len(arguments):
			unquoted = append(unquoted, arguments[i+1])
		default: // it has a position or a width
			return arguments
		}
	}
	return unquoted
}
