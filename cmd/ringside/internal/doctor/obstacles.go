package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/display"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/topology"
)

// This file words the findings of package check as obstacles to sharding.

// layouts returns the layout that the cluster has over several shards, and one that places all other tables too: as
// reference tables if they are proposed as such, and otherwise as sharded ones.
func (f *facts) layouts(db *database, candidates map[*table]candidate) (actual, all check.Layout) {
	for _, t := range db.tables() {
		c := candidates[t]
		if c.reference || c.copied {
			r := check.Reference{Table: t.Plain(), Planned: true}
			all.Reference = append(all.Reference, r)
			if c.reference && len(f.topology.Shards) > 1 {
				actual.Reference = append(actual.Reference, r)
			}
			continue
		}
		s := check.Sharded{Table: t.Plain(), Column: c.by, Planned: c.planned}
		if all.Sharded = append(all.Sharded, s); c.asked {
			actual.Sharded = append(actual.Sharded, s)
		}
	}
	actual.Lenient, actual.PerShard = f.topology.Format() < topology.Format3, f.topology.PerShard()
	return actual, all
}

// obstacles applies the rules of `ringside table shard` and `ringside move plan` to the tables, and lists what it finds
// in the order of the causes.
func (f *facts) obstacles(db *database, candidates map[*table]candidate, proposed *layout) map[*table][]obstacle {
	found := map[*table][]obstacle{}
	actual, all := f.layouts(db, candidates)
	probed := f.probesOf(db)
	for i, l := range []check.Layout{actual, all} {
		for _, x := range check.Findings(db.defs, l) {
			c, other, binding := candidates[db.defs.Find(x.Table)], candidates[db.defs.Find(x.Other)], i == 0
			if c.table == nil || !binding && (c.asked || other.asked || c.reference) {
				continue
			}
			if x.Kind == check.Unprobed && !binding { // other findings have its causes
				continue
			}
			if x.Kind == check.LocalUnique {
				inProposal := !binding && proposed.shards(c.table) // which lists such indexes itself
				if inProposal || !slices.Contains(probed.indexes(c.table, c.by), x.Object) {
					continue
				}
			}
			o, ok := f.obstacle(db, c, x)
			if x.Other != "" && other.table != nil {
				o.name = db.defs.Short(other.table)
				// Tables that no column joins by its shard keys stay whole, unless the proposal has them together.
				if x.Kind == check.Link && !binding {
					o.cause, o.cure = foreignKeys, f.sqlCure(db, tableOwner, x, true)
					ok = !proposed.shards(c.table) || !proposed.shards(other.table)
				}
				if ok && o.cause == foreignKeys && other.table != c.table && !proposed.copies(other.table) {
					found[other.table] = append(found[other.table],
						obstacle{cause: referred, name: db.defs.Short(c.table), cure: o.cure})
				}
			}
			if o.binding = binding; ok {
				found[c.table] = append(found[c.table], f.itemize(c, o)...)
			}
		}
	}
	order := causes()
	for t, c := range candidates {
		found[t] = append(found[t], f.cautions(c)...)
		slices.SortStableFunc(found[t], func(a, b obstacle) int {
			return slices.Index(order, a.cause) - slices.Index(order, b.cause)
		})
	}
	return found
}

// sqlCure returns the statements of a finding as a cure.
func (f *facts) sqlCure(db *database, role string, x check.Finding, destructive bool) Cure {
	if x.SQL == "" {
		return f.askTo("to see what keeps rows from moving", "move", "plan")
	}
	statements := strings.Split(x.SQL, "\n")
	return Cure{Language: SQL, As: role, On: []string{db.name}, Commands: statements, Destructive: destructive}
}

func (f *facts) askTo(remark string, words ...string) Cure {
	cure := f.ask(words...)
	cure.Remark = remark
	return cure
}

// obstacle words a finding about a candidate. ok is false if it is not worth telling, or another finding has its cure.
func (f *facts) obstacle(db *database, c candidate, x check.Finding) (o obstacle, ok bool) {
	with := func(why cause, name, role string, destructive bool) obstacle {
		return obstacle{cause: why, name: name, cure: f.sqlCure(db, role, x, destructive)}
	}
	kind, toOwn := x.Kind, !c.HasGuard && len(check.NotOwnedIn(c.table)) > 0 // owning brings rights, and ends row security
	if c.reference && x.Other == "" && kind != check.DottedName {
		kind = "" // the causes speak of sharded tables
	}
	switch kind {
	case check.DottedName:
		x.SQL = renameWithoutDot(c.table)
		return with(dotted, "", tableOwner, true), true
	case check.NoPrimaryKey:
		x.SQL = c.addKey()
		return with(noKey, "", tableOwner, false), true
	case check.ShardKeyType:
		return obstacle{cause: badColumn, name: x.Object + " is " + c.Column(c.by).Type,
			cure: f.askTo("to try another column", "table", "shard", c.Plain(), "--by", "COLUMN", "--dry-run"),
		}, !c.asked || c.keyspace == nil // else the keyspace has the finding
	case check.NullShardKey:
		return with(badColumn, x.Object+" may be null", tableOwner, false), !c.asked || c.keyspace == nil
	case check.Inheritance:
		return with(inheritance, "", tableOwner, true), true
	case check.NotOwned:
		return with(notOwned, "", superuser, false), !c.told
	case check.NoCreate:
		return with(noCreate, x.Object, superuser, false), true
	case check.RowSecurity:
		return with(secured, "", superuser, false), c.ForcedPolicy || !toOwn
	case check.NoRights:
		return with(noRights, "", tableOwner, false), !toOwn && !c.told
	case check.ToHome, check.ToSharded:
		return with(foreignKeys, "", tableOwner, true), true
	case check.Link:
		return obstacle{cause: links, cure: f.askTo("to look for rows that do not", "move", "plan")}, true
	case check.CannotMute:
		return with(triggers, "", superuser, false), true
	case check.Unmutable:
		return with(stubborn, x.Object, tableOwner, false), true
	case check.LargeObjects:
		return with(largeObjects, x.Object, tableOwner, true), x.Blocks()
	case check.LocalUnique:
		return obstacle{cause: uniques, name: x.Object, cure: f.spareProbes(c, x.Object)}, c.by != ""
	case check.Unguarded, check.GuardBroken:
		return obstacle{cause: unguarded, cure: f.ask("table", "shard", c.Plain(), "--by", c.by, "--wait")}, true
	}
	o = with(otherRule, x.Object, tableOwner, true)
	o.detail = x.String()
	return o, x.Blocks() && (c.by != "" || c.reference || c.copied) && (c.asked || x.Kind != check.OtherGuard || c.reference)
}

// renameWithoutDot returns the statement that takes the dots out of a table's name, or else out of its schema's.
func renameWithoutDot(t *table) string {
	object, name := "table "+t.Quoted, t.Name
	if !strings.Contains(name, ".") {
		object, name = "schema "+t.QuotedSchema, t.Schema
	}
	return "alter " + object + " rename to " + pgx.Identifier{strings.ReplaceAll(name, ".", "_")}.Sanitize() + ";"
}

// itemize returns an obstacle for each trigger that the role cannot keep from firing, and otherwise o.
func (f *facts) itemize(c candidate, o obstacle) (list []obstacle) {
	if o.cause != triggers {
		return []obstacle{o}
	}
	names := check.Firing(c.table)
	if len(names) == 0 {
		names = []string{"of a foreign key"}
	}
	for _, o.name = range names {
		list = append(list, o)
	}
	return list
}

// spareProbes is the cure for a unique index without the shard key. index is quoted.
func (f *facts) spareProbes(c candidate, index string) Cure {
	if c.keyspace == nil && f.topology.Format() >= topology.Format3 {
		name := c.Schema + "." + display.PlainName(index)
		return f.askTo("if rows of different shards may have the same value", "table", "unique", name, "--per-shard")
	}
	whole := Cure{Language: File, On: []string{"the table's keyspace"}, Commands: []string{"sharded: false"},
		Remark: "if it has to hold across shards"}
	if c.HasGuard {
		whole.Remark += "; first move all rows to the home shard, and run ringside table detach"
	}
	if c.asked && c.keyspace != nil {
		whole.On = []string{f.keyspaceEntry(c.keyspace)}
	}
	return whole
}

// cautions returns what a move judges by the rows and the positions of sequences, which doctor does not read.
func (f *facts) cautions(c candidate) (list []obstacle) {
	if c.reference || c.copied {
		return nil
	}
	for _, s := range c.Sequences {
		// The SQL endpoint draws all numbers from the home shard.
		if f.cfg.Postgres == nil && max(s.Increment, -s.Increment) < int64(max(len(f.topology.Shards), 2)) {
			list = append(list, obstacle{cause: sequences, name: quoted(c.table, []string{s.Column}), binding: c.asked,
				cure: f.askTo("to get the statements that set them apart", "move", "plan")})
		}
	}
	if c.Kind == "p" {
		list = append(list, obstacle{cause: partitions, name: strconv.Itoa(len(c.Tree()) - 1), binding: c.asked,
			cure: f.askTo("to give them to a new shard", "shard", "add", "NAME", "DSN", "--copy-schema")})
	}
	return list
}

// judgeDifferences compares the tables that are on every shard with those of the first shard that can be used.
func (f *facts) judgeDifferences(all *findings, db, first *database) {
	if db == first || !first.shard {
		return
	}
	candidates := map[*table]candidate{}
	for _, t := range first.tables() {
		candidates[t] = f.candidate(first, t, nil)
	}
	l, _ := f.layouts(first, candidates)
	for _, x := range check.Differences(check.Shard{Name: first.name, Definitions: first.defs},
		check.Shard{Name: db.name, Definitions: db.defs}, l) {
		// Encodings, guards and the missing tables of keyspaces have findings of their own.
		if x.Kind == check.Differs || x.Kind == check.OneSided && candidates[first.defs.Find(x.Table)].keyspace == nil {
			all.add(Fault, "differs", db.name, "tables differ between shards, so rows cannot move", x.Message).
				shell("", fmt.Sprintf("pg_dump %s --schema-only -t %s", first.at.flags(),
					display.ShellWord(first.defs.Find(x.Table).Quoted))).remark("and make the table equal to that")
		}
	}
}

// addKey returns a statement that gives the table a primary key, of columns that are unique already if it has such.
func (c candidate) addKey() string {
	columns := "COLUMNS"
	if c.keyspace != nil {
		columns = quoted(c.table, fieldNames(c.keyspace))
	} else if i := slices.IndexFunc(c.Keys, func(u pgcatalog.UniqueKey) bool { return u.Whole }); i >= 0 {
		columns = quoted(c.table, c.Keys[i].Columns)
	}
	return fmt.Sprintf("alter table %s add primary key (%s);", c.Quoted, columns)
}
