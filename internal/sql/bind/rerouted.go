package bind

import (
	"fmt"
	"slices"

	"ringside/internal/pgcatalog"
)

// Rerouted returns a word of the name of each relation and function for which a statement that was routed by an earlier
// schema would be wrong under s. It leaves new names out: a statement with an unknown name is audited.
func (s *Schema) Rerouted(earlier *Schema) (words []string) {
	for word, policies := range s.policiesByWord {
		if slices.ContainsFunc(policies, func(p Policy) bool { return !slices.Contains(earlier.policiesByWord[word], p) }) {
			words = append(words, word)
		}
	}
	for name, r := range s.relations {
		if was := earlier.relations[name]; was != nil && r.kind != indexRelation && s.routingOf(r) != earlier.routingOf(was) {
			words = append(words, longestWord(name.Name))
		}
	}
	for name, was := range earlier.relations {
		if s.relations[name] == nil && (was.kind == shardedRelation || was.copied) { // a new table may take its name
			words = append(words, longestWord(name.Name))
		}
	}
	for name, f := range s.functions {
		if was, ok := earlier.functions[name]; ok && f.user && s.routingOfCall(name, f) != earlier.routingOfCall(name, was) {
			words = append(words, longestWord(name.Name))
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}

// routingOf is a text of what decides where a statement on a relation runs.
func (s *Schema) routingOf(r *relation) string {
	if r.kind == catalogRelation || r.kind == sequenceRelation {
		return ""
	}
	w := codeWalk{schema: s}
	w.change(change{r, Change{Events: pgcatalog.OnAny}}, true)
	text := fmt.Sprint(r.kind, r.dynamic, w.Needs, w.Dynamic)
	if r.kind != shardedRelation {
		return text
	}
	text += fmt.Sprint(r.table.Column, r.table.key, slices.Index(r.columns, r.table.Column))
	for _, c := range r.row.Columns {
		if c.UsesSequence {
			text += fmt.Sprint(c.Name, c.Sequence)
		}
	}
	return text
}

func (s *Schema) routingOfCall(name Name, f function) string {
	run := s.CodeOf(&Names{Functions: []Name{name}}, nil)
	return fmt.Sprint(f.table != nil, f.needsHome, run.Dynamic, s.CallEffects(nil, name))
}
