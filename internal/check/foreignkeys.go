package check

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
)

// Each shard enforces a foreign key among its own rows. So a key holds in the cluster only if the shard of a row has
// the row that it refers to:
//
//	from \ to   home    reference  sharded
//	home        holds   holds      ToSharded
//	reference   ToHome  holds      ToSharded
//	sharded     ToHome  holds      holds if it joins the shard keys; else Link

func (j *judge) foreignKeys() {
	links := map[string]bool{}
	for _, t := range j.db.Tables {
		for _, k := range t.ForeignKeys {
			before := len(j.found)
			if j.foreignKey(k); len(j.found) == before || j.found[before].Kind != Link {
				continue
			}
			// Partitions may each declare the same key, which is then told once.
			link := fmt.Sprintf("%d %q %d %q", t.Root().OID, k.Columns, k.ToOID, k.Referred)
			if links[link] {
				j.found = j.found[:before]
			}
			links[link] = true
		}
	}
}

func (j *judge) foreignKey(k *pgcatalog.ForeignKey) {
	from, to := j.sharded[k.From], j.sharded[k.To]
	fromName, toName := j.db.Short(k.From), j.db.Short(k.To)
	add := func(kind Kind, level Level, format string, args ...any) *Finding {
		f := j.add(kind, level, k.From.Root(), k.Quoted, format, args...)
		f.Other = k.To.Root().Plain()
		return f.sql("alter table %s drop constraint %s", k.From.Quoted, k.Quoted)
	}
	drop := fmt.Sprintf("run alter table %s drop constraint %s on each shard", fromName, k.Quoted)
	switch {
	case j.reference[k.To]:
	case j.reference[k.From] && to.root != nil:
		add(ToSharded, Wrong, "foreign key %s leads from table %s to the sharded table %s, and could not hold in a copy",
			k.Name, k.From.Plain(), to.root.Plain()).cure("shard table %s too, or drop the key", k.From.Plain())
	case j.reference[k.From]:
		add(ToHome, Wrong, "foreign key %s leads from table %s to %s, which is not a reference table",
			k.Name, k.From.Plain(), k.To.Root().Plain()).
			cure("drop the key, or make these reference tables too: %s", display.ShellLine(j.neededBy(k.From)...))
	case from.root == nil && to.root == nil:
	case from.root == nil:
		add(ToSharded, Wrong, "foreign key %s refers from table %s, which is not sharded, to rows of table %s, "+
			"which would leave its shard", k.Name, fromName, toName).
			cure("run ringside table shard %s --by COLUMN, with a column that has their shard key, or undo the "+
				"sharding with ringside table detach %s, or %s", j.argument(k.From.Root()), j.argument(to.root), drop)
	case to.root == nil:
		add(ToHome, Wrong, "foreign key %s refers from table %s to table %s, whose rows only the home shard has",
			k.Name, fromName, toName).
			cure("run ringside table reference %s, or shard it by the same key, or %s", j.argument(k.To.Root()), drop)
	case !k.Joins(from.column, to.column):
		f := add(Link, Conditional, "table %s: foreign key %s does not include the shard key", from.root.Quoted, k.Name).
			cure("from now on a row must have the shard key of the row of %s that it refers to", to.root.Quoted)
		if !indexed(k) {
			f.Cure += fmt.Sprintf("; if the table is large, first run create index on %s (%s), or each page of the "+
				"move reads all of it", from.root.Quoted, strings.Join(k.From.QuotedColumns(k.Columns), ", "))
		}
	}
}

// neededBy returns the home tables that t refers to, directly or through others of them.
func (j *judge) neededBy(t *pgcatalog.Table) (names []string) {
	needed := []*pgcatalog.Table{t}
	for i := 0; i < len(needed); i++ {
		for _, k := range needed[i].ForeignKeys {
			if to := k.To.Root(); !j.reference[to] && j.sharded[to].root == nil && !slices.Contains(needed, to) {
				needed, names = append(needed, to), append(names, to.Plain())
			}
		}
	}
	return names
}

// indexed reports whether an index finds the rows that refer to a row by k.
func indexed(k *pgcatalog.ForeignKey) bool {
	return !slices.ContainsFunc(k.From.Tree(), func(part *pgcatalog.Table) bool {
		return part.Kind == "r" &&
			!slices.ContainsFunc(part.Leading, func(column string) bool { return slices.Contains(k.Columns, column) })
	})
}
