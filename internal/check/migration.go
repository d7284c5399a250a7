package check

import (
	"encoding/json"
	"fmt"
	"slices"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// This file compares a database before and after a migration, while several shards have rows.

// Placed is a shard's description with the layout of the tables that it has.
type Placed struct {
	Shard
	Layout Layout
	// KeptHome are the tables that the cluster has recorded as home tables, which a guard would not make sharded.
	KeptHome []string

	keys map[uint32]string // the shard key of each sharded table and partition
}

// AddSharded adds a table to the layout. An empty column stands for one that is gone.
func (p *Placed) AddSharded(t *pgcatalog.Table, column string) {
	p.Layout.Sharded = append(p.Layout.Sharded, Sharded{Table: t.Plain(), Column: column})
	if p.keys == nil {
		p.keys = map[uint32]string{}
	}
	for _, part := range t.Tree() {
		p.keys[part.OID] = column
	}
}

// released calls visit for each table that was sharded, and is no longer.
func released(before, after *Placed, visit func(t *pgcatalog.Table, column string)) {
	for _, t := range after.Tables {
		column, was := before.keys[t.OID]
		if _, is := after.keys[t.OID]; was && !is {
			visit(t, column)
		}
	}
}

// Detached returns the tables that must get a guard to stay sharded, by their quoted names. Most were partitions.
func Detached(before, after *Placed) (tables []Sharded) {
	released(before, after, func(t *pgcatalog.Table, column string) {
		if !t.Partition && !t.HasGuard && t.Column(column) != nil && len(t.PrimaryKey().Columns) > 0 {
			tables = append(tables, Sharded{Table: t.Quoted, Column: column})
		}
	})
	return tables
}

// Stranded is the kind of finding for a table whose rows are on several shards, and that would count as a home table.
const Stranded Kind = "stranded"

// Migrated returns the findings that a migration has added, and that its author must hear of. It leaves out that a
// table is missing or lacks ringside's triggers: a sidecar adds these to the table that takes its place.
func Migrated(before, after *Placed) []Finding {
	found := Findings(after.Definitions, after.Layout)
	found = slices.DeleteFunc(Added(Findings(before.Definitions, before.Layout), found), func(f Finding) bool {
		return f.Level == Note || f.Kind == Missing || f.Kind == Unguarded || f.Kind == Link && vouched(after, f) ||
			f.Kind == Unprobed && !stayedUnguarded(before, after.Find(f.Table))
	})
	for i, f := range found {
		switch f.Kind {
		case ToSharded:
			found[i].Cure = after.cureToSharded(f)
		case ToHome:
			found[i].Cure = cureToHome(before, f)
		}
	}
	for _, r := range before.Layout.Reference { // after a rename, the layout of after lacks the table
		if was := before.Find(r.Table); was != nil {
			if t := after.Table(was.OID); t != nil && t.HasDot() && t.Plain() != was.Plain() {
				found = append(found, dottedName(t))
			}
		}
	}
	released(before, after, func(t *pgcatalog.Table, _ string) {
		found = append(found, Finding{Kind: Stranded, Level: Wrong, Table: t.Plain(),
			Message: fmt.Sprintf("table %s has rows on several shards, and would no longer be sharded", t.Quoted),
			Cure:    "keep it out of tables that are not sharded, and keep its primary key and its shard key"})
	})
	return found
}

// stayedUnguarded reports whether t lacks the guard both before and after a migration. A table that loses its triggers
// or replaces another can get them back only after the commit.
func stayedUnguarded(before *Placed, t *pgcatalog.Table) bool {
	was := before.Table(t.OID)
	return was != nil && was.Plain() == t.Plain() && !was.HasGuard && !t.HasGuard
}

// cureToHome says how a migration can keep the foreign key of a finding of the kind ToHome.
func cureToHome(before *Placed, f Finding) string {
	reference := display.Command("table", "reference", f.Other)
	if before.Find(f.Other) == nil {
		return "Create " + f.Other + " in an earlier migration, and run " + reference + " in between. " +
			"Or give that table the same shard key, with a foreign key."
	}
	return "First run " + reference + ", or shard that table by the same key."
}

func vouched(p *Placed, f Finding) bool {
	return slices.ContainsFunc(p.Find(f.Table).Tree(), func(t *pgcatalog.Table) bool {
		return slices.ContainsFunc(t.ForeignKeys, func(k *pgcatalog.ForeignKey) bool { return k.Quoted == f.Object && k.Local })
	})
}

// RefusesMigration reports whether a migration that adds the finding must not commit. The others make statements fail
// with an error of their own, or only keep rows from moving, and a later migration may be about to cure them.
func (f Finding) RefusesMigration() bool {
	return f.Level == Wrong && f.Kind != NullShardKey && f.Kind != NoPrimaryKey
}

// MigrationCure is the cure for a finding of Migrated or Differences.
func (f Finding) MigrationCure() string {
	switch f.Kind {
	case Link:
		return "A row must have the shard key of the row that it refers to, or its write may be refused. If that always " +
			"holds, COMMENT ON CONSTRAINT " + f.Object + " ... IS 'ringside: local' makes a missing parent 23503."
	case NullShardKey:
		return "Until it is NOT NULL again, a row with a null key is refused, and no rows move."
	case ToSharded, ToHome:
		return f.Cure
	}
	return "To cure that, " + f.Cure + "."
}

// Unverified returns the tables, by their quoted names and without their partitions, that may have rows which no guard
// has checked under their present shard key. That is empty for a new reference table, which must have no rows at all.
func Unverified(before, after *Placed) (tables []Sharded) {
	for _, t := range after.Tables {
		column, sharded := after.keys[t.OID]
		if !sharded || t.Kind != "r" {
			continue
		}
		was, key := before.Table(t.OID), t.Column(column)
		var old *pgcatalog.TableColumn
		if name, ok := before.keys[t.OID]; ok {
			old = was.Column(name)
		}
		if key != nil && (old == nil || old.Number != key.Number || old.Version != key.Version && was.File != t.File) {
			tables = append(tables, Sharded{Table: t.Quoted, Column: column})
		}
	}
	for _, r := range after.Layout.Reference {
		if t, was := after.Find(r.Table), before.Find(r.Table); t != nil && (was == nil || was.OID != t.OID) &&
			!t.HasReferenceGuard {
			tables = append(tables, Sharded{Table: t.Quoted})
		}
	}
	return tables
}

// UnvalidatedLinks returns the foreign keys of the kind Link that a migration has added as NOT VALID, unless a comment
// vouches for them.
func UnvalidatedLinks(before, after *Placed) (links []*pgcatalog.ForeignKey) {
	for _, t := range after.Tables {
		column, sharded := after.keys[t.OID]
		for _, k := range t.ForeignKeys {
			referred, toSharded := after.keys[k.ToOID]
			isLink := sharded && toSharded && !k.Joins(column, referred)
			if isLink && !k.Valid && !k.Local && !hasForeignKey(before.Table(t.OID), k) {
				links = append(links, k)
			}
		}
	}
	return links
}

// hasForeignKey reports whether t, which may be nil, has a foreign key with the columns and the parent of k.
func hasForeignKey(t *pgcatalog.Table, k *pgcatalog.ForeignKey) bool {
	return t != nil && slices.ContainsFunc(t.ForeignKeys, func(own *pgcatalog.ForeignKey) bool {
		return own.ToOID == k.ToOID && slices.Equal(own.Columns, k.Columns) && slices.Equal(own.Referred, k.Referred)
	})
}

// AddedCode returns the needs of after that before lacks, whatever examples they give.
func AddedCode(before, after []bind.Code) []bind.Code {
	return slices.DeleteFunc(slices.Clone(after), func(c bind.Code) bool {
		return slices.ContainsFunc(before, func(old bind.Code) bool {
			return old.Kind == c.Kind && old.Name == c.Name && old.Table == c.Table && old.Need == c.Need
		})
	})
}

// DifferingDefinitions compares two values of ringside.shared_definitions(), and names what differs, in order.
func DifferingDefinitions(a, b []byte) (names []string, err error) {
	var of [2]map[string]string
	for i, value := range [][]byte{a, b} {
		if err := json.Unmarshal(value, &of[i]); err != nil {
			return nil, fmt.Errorf("the list of a shard's definitions: %w", err)
		}
	}
	for i, own := range of {
		for name, how := range own {
			if other, has := of[1-i][name]; !has || other != how {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
