package check

import (
	"strings"

	"ringside/internal/sql/bind"
)

// The kinds of findings about triggers, rules, defaults and constraints. Package bind reads that code, as for routing.
const (
	Code Kind = "code" // it may need rows that its shard lacks
	// DrawsNumbers is a Note that Object, a sequence, is drawn from on each shard. That is right only if it is apart.
	DrawsNumbers Kind = "draws_numbers"
)

func (j *judge) code(l Layout) {
	var sharded []bind.ShardedTable
	var references []bind.ReferenceTable
	for _, t := range j.db.Tables {
		if p := j.sharded[t]; p.root == t {
			sharded = append(sharded, bind.ShardedTable{Name: t.Plain(), Column: p.column})
		} else if j.reference[t] {
			references = append(references, bind.ReferenceTable{Name: t.Plain(), Complete: true})
		}
	}
	for _, c := range bind.NewSchema(*j.db.Code, sharded, references...).Code() {
		cure := c.Cure()
		f := Finding{
			Kind: Code, Level: Wrong, Table: c.Table, Object: c.Name, Other: c.Other, Message: c.String(),
			Cure: strings.ToLower(cure[:1]) + strings.TrimSuffix(cure[1:], "."),
		}
		switch {
		case c.Need == bind.NeedsSequence:
			f.Kind, f.Level, f.Object = DrawsNumbers, Note, c.Uses
		case c.Need == bind.NeedsOneShard:
			f.Level = Note
		case l.Lenient:
			f.Level = Conditional
		}
		j.found = append(j.found, f)
	}
}
