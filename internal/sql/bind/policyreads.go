package bind

import (
	"cmp"
	"iter"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// reads names something of each sort that code may read, and that not every shard has.
type reads struct {
	home    string // a home table
	state   bool   // advisory locks or other state of a session, which belong on the home shard
	sharded string // rows that may be on any shard, as a message names them
}

// readSearch follows views and functions to the tables that a policy reads. It errs towards finding too much.
type readSearch struct {
	*schemaBuilder
	operators []*object // the functions that operators call
	visited   map[*object]bool
	found     reads
}

func newReadSearch(b *schemaBuilder) *readSearch {
	s := &readSearch{schemaBuilder: b}
	for _, o := range b.objects {
		if o.relation == nil && len(o.function.overloads[0].Operators) > 0 {
			s.operators = append(s.operators, o)
		}
	}
	return s
}

func (s *readSearch) ofPolicy(table *object, p pgcatalog.Policy) reads {
	if p.Local {
		return reads{}
	}
	s.visited, s.found = map[*object]bool{}, reads{}
	if s.schema.confinedToOwnKey(table.relation, p.Conditions) {
		p.Uses.Relations = slices.DeleteFunc(slices.Clone(p.Uses.Relations), func(oid uint32) bool {
			return s.relations[oid] != nil && s.relations[oid].relation.kind == shardedRelation
		})
	}
	s.visitAll(p.Uses)
	s.found.state = s.found.state || slices.ContainsFunc(table.expressions, func(e pgcatalog.Expression) bool {
		return e.Kind == "policy" && e.Name == p.Name && takesAdvisoryLock(e)
	})
	return s.found
}

func takesAdvisoryLock(e pgcatalog.Expression) bool { return slices.ContainsFunc(e.Calls, isAdvisory) }

func isAdvisory(function string) bool {
	return BuiltinOf(Name{Name: function}).Home == HomeAdvisoryLocks
}

func (s *readSearch) visitAll(uses pgcatalog.Uses) {
	for _, oid := range uses.Relations {
		s.visit(s.relations[oid])
	}
	for _, oid := range uses.Functions {
		s.visit(s.functions[oid])
	}
}

func (s *readSearch) visit(o *object) {
	if o == nil || s.visited[o] || o.name.Schema == "ringside" {
		return
	}
	s.visited[o] = true
	switch r := o.relation; {
	case r == nil:
		s.visitFunction(o)
	case r.kind == catalogRelation, r.kind == indexRelation, r.kind == referenceRelation:
	case o.row.Kind == "v":
		s.found.state = s.found.state || slices.ContainsFunc(o.expressions, takesAdvisoryLock)
		s.visitAll(o.row.Uses)
	case r.kind == shardedRelation, r.kind == dependentRelation:
		s.found.sharded = cmp.Or(s.found.sharded, otherKeysOf(r.table))
	default:
		s.found.home = cmp.Or(s.found.home, o.name.String())
	}
}

var (
	comments = regexp.MustCompile(`--.*|(?s:/\*.*?\*/)`)
	// dynamicSQL finds the ways in which procedural languages run a text.
	dynamicSQL = regexp.MustCompile(`\b(execute|spi_\w+|plpy)\b`)
	// relationKeywords finds the words without which SQL names no relation.
	relationKeywords = regexp.MustCompile(`\b(from|table|insert|update|merge)\b`)
	// sourceTokens finds words and punctuation. It passes over the quotes of names.
	sourceTokens = regexp.MustCompile(`(?:\w|[^\x00-\x7f])+|[^\s"]`)
	// beforeRelation are the tokens that the name of a relation can follow.
	beforeRelation = []string{"from", "join", "table", "update", "into", "using", "only", ",", "("}
)

func (s *readSearch) visitFunction(o *object) {
	f := o.function.overloads[0]
	if f.Local {
		return
	}
	source := strings.ToLower(f.Source)
	if dynamicSQL.MatchString(source) || BuiltinOf(o.name).Queries {
		s.found.sharded = cmp.Or(s.found.sharded, "any table, by the dynamic SQL of "+o.name.String())
	}
	s.found.state = s.found.state || isAdvisory(o.name.Name) || slices.ContainsFunc(f.Calls, isAdvisory) ||
		readSettings(f.Source, nil, false).lasting.State.certain()
	s.visitAll(f.Uses)
	inSource := func(name string) bool { return strings.Contains(source, name) }
	for _, called := range s.operators {
		if slices.ContainsFunc(called.function.overloads[0].Operators, inSource) {
			s.visit(called)
		}
	}
	for named := range s.namedIn(source) {
		s.visit(named)
	}
}

// namedIn yields what a source in lower case may name. A word counts as a relation only where one can stand, or
// current_setting('app.tenant') would read the table tenant.
func (s *readSearch) namedIn(source string) iter.Seq[*object] {
	return func(yield func(*object) bool) {
		// A comment can stand between a keyword and a name, and what looks like a comment can begin inside a string.
		for _, text := range []string{source, comments.ReplaceAllString(source, " ")} {
			namesRelations := relationKeywords.MatchString(text)
			var beforeLast, last string
			for _, token := range sourceTokens.FindAllString(text, -1) {
				for _, o := range s.named(token) {
					qualified := last == "." && slices.Contains(slices.Collect(wordsOf(o.name.Schema)), beforeLast)
					fits := o.relation == nil || namesRelations && (qualified || slices.Contains(beforeRelation, last))
					if fits && !yield(o) {
						return
					}
				}
				beforeLast, last = last, token
			}
		}
	}
}
