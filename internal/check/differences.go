package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// Shard is the description of a named shard.
type Shard struct {
	Name string
	*pgcatalog.Definitions
}

// Differences compares the sharded and the reference tables of two shards: their columns with types, NOT NULL and
// generation, their primary keys, their Rules if both were read, and for reference tables the order of columns and the
// foreign keys too. Other indexes and partitions may differ. A table that both shards lack is no difference.
func Differences(a, b Shard, l Layout) (found []Finding) {
	if len(l.Sharded)+len(l.Reference) > 0 && a.Encoding != b.Encoding {
		// Pages and checksums go by the bytes of texts, and one encoding may lack the characters of the other.
		found = append(found, Finding{Kind: OtherEncoding, Level: Immovable,
			Message: fmt.Sprintf("shard %s has the encoding %s, shard %s has %s", a.Name, a.Encoding, b.Name, b.Encoding),
			Cure:    "create the new shard's database with the encoding of the others"})
	}
	compare := func(name string, rules func(pair) []Finding) {
		p := pair{a.Find(name), b.Find(name), a.Name, b.Name}
		if p.a == nil {
			p = p.swapped()
		}
		switch {
		case p.a == nil:
		case p.b == nil:
			f := p.differs(Wrong, "", "table %s is on shard %s, not on shard %s", p.a.Quoted, p.of, p.other)
			f.Kind, f.Cure = OneSided, "create it there as it is on the other shards (pg_dump --schema-only)"
			found = append(found, f)
		default:
			found = slices.Concat(found, rules(p), p.columns(), p.primaryKey(), p.otherRules())
		}
	}
	for _, s := range l.Sharded {
		compare(s.Table, pair.guards)
	}
	for _, r := range l.Reference {
		compare(r.Table, pair.copies)
	}
	return found
}

// pair is one table on two shards, which are named of and other.
type pair struct {
	a, b      *pgcatalog.Table
	of, other string
}

func (p pair) swapped() pair { return pair{p.b, p.a, p.other, p.of} }

func (p pair) differs(level Level, object, format string, args ...any) Finding {
	return Finding{Kind: Differs, Level: level, Table: p.a.Plain(), Object: object,
		Message: fmt.Sprintf(format, args...), Cure: "make the definitions equal"}
}

// unlike is a finding that the table has something else on the other shard.
func (p pair) unlike(level Level, object, what string) []Finding {
	return []Finding{p.differs(level, object, "table %s has %s on shard %s than on shard %s",
		p.a.Quoted, what, p.other, p.of)}
}

func (p pair) guards() []Finding {
	if !p.a.HasGuard || p.b.Guard != nil && p.b.Guard.Stored && (p.a.Guard == nil || !p.a.Guard.Stored) {
		p = p.swapped()
	}
	var a, b pgcatalog.Guard
	if p.a.Guard != nil && p.b.Guard != nil {
		a, b = *p.a.Guard, *p.b.Guard
	}
	var f Finding
	switch name := p.a.Plain(); {
	case p.a.HasGuard != p.b.HasGuard:
		if p.a.Guard != nil {
			a = *p.a.Guard
		}
		f = p.differs(Wrong, "", "table %s is sharded on shard %s, not on shard %s", p.a.Quoted, p.of, p.other)
		f.cure("run %s, or %s", ShardCommand(name, a.Column), DetachCommand(name))
	case a.Column != b.Column:
		f = p.differs(Wrong, "", "table %s is sharded by %s on shard %s, but by %s on shard %s",
			p.a.Quoted, a.Column, p.of, b.Column, p.other)
		f.cure("run %s, then shard it by the column that placed its rows", DetachCommand(name))
	case a.Stored && !b.Stored:
		f = p.differs(Immovable, "", "table %s has the column ringside_vnode on shard %s, not on shard %s",
			p.a.Quoted, p.of, p.other)
		f.cure("on shard %s run select ringside.attach(%s, %s)", p.other, literal(p.a.Quoted), literal(a.Column))
	default:
		return nil
	}
	f.Kind = GuardsDiffer
	return []Finding{f}
}

func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// columns leaves out ringside_vnode if a guard explains it.
func (p pair) columns() []Finding {
	type definition struct {
		typ                string
		generated, notNull bool
	}
	both := map[string][2]definition{}
	for i, t := range []*pgcatalog.Table{p.a, p.b} {
		for _, c := range t.Columns {
			if c.Name != pgcatalog.StoredVnode || t.Guard == nil || !t.Guard.Stored {
				two := both[c.Quoted]
				two[i] = definition{c.Type, c.Generated != "", c.NotNull}
				both[c.Quoted] = two
			}
		}
	}
	maps.DeleteFunc(both, func(_ string, two [2]definition) bool { return two[0] == two[1] })
	if len(both) == 0 {
		return nil
	}
	names := strings.Join(slices.Sorted(maps.Keys(both)), ", ")
	found := p.unlike(Wrong, names, "other columns")
	found[0].Message += ": " + names
	return found
}

func (p pair) primaryKey() []Finding {
	if slices.Equal(p.a.PrimaryKey().Columns, p.b.PrimaryKey().Columns) {
		return nil
	}
	return p.unlike(Wrong, "primary key", "another primary key")
}

// otherRules finds what would make a row behave otherwise on the other shard, such as a missing policy.
func (p pair) otherRules() (found []Finding) {
	if p.a.Rules == nil || p.b.Rules == nil {
		return nil
	}
	for _, kind := range slices.Sorted(maps.Keys(p.a.Rules)) {
		if p.a.Rules[kind] != p.b.Rules[kind] {
			found = append(found, p.unlike(Immovable, kind, "other "+kind)...)
		}
	}
	return found
}

// copies compares what only counts for a reference table, whose rows go to the copies as texts of whole rows.
func (p pair) copies() (found []Finding) {
	sameName := func(a, b pgcatalog.TableColumn) bool { return a.Name == b.Name }
	if p.columns() == nil && !slices.EqualFunc(p.a.Columns, p.b.Columns, sameName) {
		found = p.unlike(Wrong, "order", "another order of its columns")
	}
	if !slices.Equal(foreignKeyTexts(p.a), foreignKeyTexts(p.b)) {
		found = append(found, p.unlike(Wrong, "foreign keys", "other foreign keys")...)
	}
	return found
}

// foreignKeyTexts returns the definitions of a table's foreign keys without their names, sorted.
func foreignKeyTexts(t *pgcatalog.Table) (texts []string) {
	for _, k := range t.ForeignKeys {
		texts = append(texts, fmt.Sprintf("%q %s %q %s %s %q %s %t %t %t", k.Columns, k.To.Quoted, k.Referred,
			k.OnUpdate, k.OnDelete, k.Cleared, k.Match, k.Deferrable, k.Deferred, k.Valid))
	}
	slices.Sort(texts)
	return texts
}
