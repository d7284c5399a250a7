package check

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
)

// This file chooses the shard key of a home table to which a migration has given a foreign key to a sharded table. Such
// a foreign key can hold only if the table is sharded with that parent.

// NewTable is a table that is to be sharded with its parent.
type NewTable struct {
	*pgcatalog.Table
	Key    *pgcatalog.TableColumn
	Parent *pgcatalog.Table
}

// ShardNewTables adds the tables that can be sharded with their parents to the layout of after, and returns them. A
// parent may be one of them, and then comes first. The caller has to look at their rows. Migrated finds the tables that
// are left, and says why.
func ShardNewTables(before, after *Placed) (tables []NewTable) {
	for found := true; found; {
		found = false
		for _, t := range after.Tables {
			if !gainedShardedParent(before, after, t) {
				continue
			}
			if table, cure := after.withParent(t); cure == "" {
				after.AddSharded(t, table.Key.Name)
				tables, found = append(tables, table), true
			}
		}
	}
	return tables
}

// Replacements returns the tables that a migration has created under the name of a sharded table, and with a foreign
// key to one. They are sharded by the cluster's record, and only lack the guard.
func Replacements(before, after *Placed) (tables []NewTable) {
	for _, t := range after.Tables {
		key, parents := t.Column(after.keys[t.OID]), after.keysToSharded(t)
		if key == nil || len(parents) == 0 || t.Partition || t.HasGuard || before.Table(t.OID) != nil {
			continue
		}
		if table := (NewTable{Table: t, Key: key, Parent: parents[0].To.Root()}); after.obstacle(table) == "" {
			tables = append(tables, table)
		}
	}
	return tables
}

// gainedShardedParent reports whether t is a home table with a foreign key to a sharded table, which it did not have.
func gainedShardedParent(before, after *Placed, t *pgcatalog.Table) bool {
	if t.Partition || !after.isHome(t) || len(after.keysToSharded(t)) == 0 {
		return false
	}
	was := before.Table(t.OID)
	return was == nil || before.isHome(was) && len(before.keysToSharded(was)) == 0
}

func (p *Placed) isHome(t *pgcatalog.Table) bool {
	_, sharded := p.keys[t.OID]
	return !sharded && !slices.ContainsFunc(p.Layout.Reference, func(r Reference) bool { return r.Table == t.Plain() })
}

// keysToSharded returns the foreign keys that lead from t or its partitions to sharded tables.
func (p *Placed) keysToSharded(t *pgcatalog.Table) (keys []*pgcatalog.ForeignKey) {
	for _, part := range t.Tree() {
		for _, k := range part.ForeignKeys {
			if _, sharded := p.keys[k.ToOID]; sharded {
				keys = append(keys, k)
			}
		}
	}
	return keys
}

// withParent chooses the shard key of a home table that refers to sharded ones. If there is none, it returns the cure.
func (p *Placed) withParent(t *pgcatalog.Table) (_ NewTable, cure string) {
	referring, named := p.candidates(t)
	choice := notNull(referring)
	if len(choice) == 0 {
		choice = notNull(named)
	}
	switch all := slices.Concat(referring, named); {
	case len(all) == 0:
		parent := p.keysToSharded(t)[0].To
		return NewTable{}, fmt.Sprintf("Give %s a NOT NULL column with the shard key of %s, and a foreign key that leads "+
			"from it to %s or to another table's shard key. It is then sharded too.",
			t.Quoted, parent.Quoted, p.keys[parent.OID])
	case len(choice) == 0:
		return NewTable{}, fmt.Sprintf("Make column %s of %s NOT NULL. The table is then sharded by it.",
			all[0].Key.Quoted, t.Quoted)
	case len(choice) > 1:
		return NewTable{}, fmt.Sprintf("Both %s and %s could be the shard key of %s. Commit the foreign key of one of them "+
			"first, which shards the table by it.", choice[0].Key.Quoted, choice[1].Key.Quoted, t.Quoted)
	}
	return choice[0], p.obstacle(choice[0])
}

// candidates returns the columns of t that refer to the shard key of a parent, and those that only have its name and
// type. A name says nothing if that key identifies the parent's own rows, as id does.
func (p *Placed) candidates(t *pgcatalog.Table) (referring, named []NewTable) {
	for _, k := range p.keysToSharded(t) {
		key := k.To.Column(p.keys[k.ToOID])
		if key == nil {
			continue
		}
		identifies := slices.Equal(k.To.PrimaryKey().Columns, []string{key.Name})
		for i := range t.Columns {
			c := &t.Columns[i]
			candidate := NewTable{Table: t, Key: c, Parent: k.To.Root()}
			if k.Joins(c.Name, key.Name) {
				referring = append(referring, candidate)
			} else if c.Name == key.Name && c.Base == key.Base && !identifies {
				named = append(named, candidate)
			}
		}
	}
	return referring, named
}

// notNull returns the first candidate of each column that is NOT NULL.
func notNull(candidates []NewTable) (kept []NewTable) {
	for _, c := range candidates {
		if c.Key.NotNull && !slices.ContainsFunc(kept, func(other NewTable) bool { return other.Key == c.Key }) {
			kept = append(kept, c)
		}
	}
	return kept
}

// obstacle returns the cure for what keeps a table from getting its guard; empty: nothing does.
func (p *Placed) obstacle(t NewTable) (cure string) {
	byHand := display.Command("table", "shard", t.Plain(), "--by", t.Key.Name)
	switch {
	case p.Layout.Lenient:
		return "Run `ringside cluster upgrade`, after which a migration shards such a table. " +
			"Or create it without that key, run " + byHand + ", and then add the key."
	case slices.Contains(p.KeptHome, t.Plain()):
		return "The cluster has it on record as a home table: first run " + byHand + "."
	}
	planned := Layout{Sharded: []Sharded{{Table: t.Plain(), Column: t.Key.Name, Planned: true}}}
	found := Texts(Findings(p.Definitions, planned), Finding.BlocksSharding)
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf("It would be sharded by %s, but %s.", t.Key.Quoted, strings.Join(found, "; and "))
}

// cureToSharded says how a migration can keep the foreign key of a finding of the kind ToSharded.
func (p *Placed) cureToSharded(f Finding) string {
	t := p.Find(f.Table)
	if !p.isHome(t) {
		return CureReference(f.Table)
	}
	table, cure := p.withParent(t)
	if cure == "" {
		return "First run " + display.Command("table", "shard", f.Table, "--by", table.Key.Name) + "."
	}
	return cure
}

// CureReference says how a migration can give a reference table a foreign key to a sharded one.
func CureReference(table string) string {
	return "A reference table cannot refer to a sharded one. Leave the key out, or first run " + DetachCommand(table) +
		", and then " + display.Command("table", "shard", table, "--by", "COLUMN") +
		" with the column that has its parent's shard key."
}
