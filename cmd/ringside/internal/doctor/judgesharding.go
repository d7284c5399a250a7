package doctor

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// shardingKind begins the kind of each finding about an obstacle to sharding.
const shardingKind = "sharding/"

// cause is a kind of obstacle.
type cause struct {
	kind   string
	level  Level  // where the table is to be sharded over several shards; otherwise it is a note
	prefix string // of its names in the list of tables
	what   string
}

var (
	noKey = cause{"primary_key", Fault, "no primary key",
		"these tables have no primary key, which a move needs"}
	badColumn = cause{"column", Fault, "column",
		"a shard key must be NOT NULL, and an integer, uuid, text or varchar"}
	inheritance = cause{"inheritance", Fault, "inheritance",
		"tables that take part in inheritance cannot be sharded"}
	notOwned = cause{"ownership", Fault, "not owned",
		"the role must own a table to shard it"}
	noCreate = cause{"schema", Fault, "no CREATE on",
		"the role needs CREATE on a table's schema, for the index"}
	secured = cause{"row_security", Fault, "row security",
		"rows cannot move while row-level security applies to the role"}
	foreignKeys = cause{"foreign_keys", Fault, "references",
		"a foreign key holds between sharded tables, or to a reference table; shard both tables by one key, run " +
			"ringside table reference for the one that is referred to, keep both whole, or drop the key"}
	referred = cause{"referred_to", Note, "referred to by",
		"a table that stays whole cannot refer to rows that move; shard both tables by one key, or drop the foreign key"}
	links = cause{"links", Warning, "other key to",
		"a foreign key without the shard key holds only if each row has its parent's shard key"}
	triggers = cause{"triggers", Fault, "trigger",
		"a move must keep triggers and foreign keys from firing, and the role may not"}
	stubborn = cause{"enabled_triggers", Fault, "always on",
		"a move cannot keep ALWAYS and REPLICA triggers from firing"}
	largeObjects = cause{"large_objects", Fault, "large objects in",
		"large objects do not move with the rows that refer to them"}
	uniques = cause{"unique", Note, "unique",
		"a unique index without the shard key makes each new value ask all shards"}
	sequences = cause{"sequences", Warning, "sequence",
		"sequences do not move, so shards would draw the same numbers"}
	partitions = cause{"partitions", Note, "partitions:",
		"every shard needs the same partitions"}
	noRights = cause{"table_rights", Fault, "no rights",
		"the role must read, insert and delete in a table to move its rows"}
	unguarded = cause{"unguarded", Warning, "unguarded",
		"rows cannot move until a table's guard and index are repaired"}
	dotted = cause{"dotted_name", Fault, "dot in its name",
		"a table is neither sharded nor copied if " + pgcatalog.DotReason}
	otherRule = cause{"rule", Fault, "other",
		"tables do not meet a rule for several shards"}
)

// causes is the order in which obstacles are told.
func causes() []cause {
	return []cause{
		noKey, badColumn, inheritance, notOwned, noCreate, secured, foreignKeys, triggers, stubborn, largeObjects,
		noRights, dotted, otherRule, unguarded, referred, links, uniques, sequences, partitions,
	}
}

// candidate is a table with the column by which it would be sharded.
type candidate struct {
	*table
	by        string             // unquoted; empty if nothing suggests one
	asked     bool               // it is to be sharded over several shards
	keyspace  *keyspace.Keyspace // the first of its own; nil if it has none
	reference bool               // the cluster has it on every shard
	copied    bool               // the proposal has it on every shard
	told      bool               // a finding of a keyspace asks the role to own it
	planned   bool               // the cluster does not count on its guard yet
}

// obstacle is one thing in the way of sharding a table.
type obstacle struct {
	cause
	name   string // of the part of the table; may be empty
	detail string // stands for the table's name in a finding, if the cause does not say enough
	cure   Cure
	// binding says that it concerns a table that is to be sharded, which may be the other end of a foreign key.
	binding bool
}

// judgeSharding reports the obstacles of the tables that are to be sharded. For the home shard it adds those of all
// other tables as notes, and returns the list of tables. proposed may be nil.
func (f *facts) judgeSharding(all *findings, db *database, proposed *layout) (list []Table) {
	home := db.name == f.topology.Home()
	candidates := map[*table]candidate{}
	for _, t := range db.tables() {
		candidates[t] = f.candidate(db, t, proposed)
	}
	obstacles := f.obstacles(db, candidates, proposed)
	var found []Finding
	for _, t := range db.tables() {
		c, name := candidates[t], db.defs.Short(t)
		row := Table{Name: name, By: c.by, Obstacles: []Obstacle{}}
		for _, o := range obstacles[t] {
			x := Finding{Level: Note, Kind: shardingKind + o.kind, What: o.what, Items: []string{name},
				Cures: []Cure{o.cure}}
			if o.binding && (o.level != Note || o.cause == uniques) {
				x.Level, x.Kind, x.Servers = o.level, o.kind, []string{db.name}
				if o.name != "" {
					x.Items = []string{fmt.Sprintf("%s (%s %s)", name, o.prefix, o.name)}
				}
			} else if !home {
				continue
			}
			if o.detail != "" {
				x.Items = []string{o.detail}
			}
			if o.cause == secured && (o.binding || all.has(secured.kind, name)) { // as its keyspace's finding
				x.Kind = secured.kind
				db.rowSecurity(all, c.table)
			} else {
				found = append(found, x)
			}
			row.add(x.Kind, o.name)
		}
		if home {
			list = append(list, row)
		}
	}
	for _, c := range causes() {
		for _, x := range found {
			if x.What == c.what {
				*all = append(*all, x)
			}
		}
	}
	return list
}

func (t *Table) add(kind, name string) {
	if n := len(t.Obstacles); n == 0 || t.Obstacles[n-1].Kind != kind {
		t.Obstacles = append(t.Obstacles, Obstacle{Kind: kind})
	}
	if last := &t.Obstacles[len(t.Obstacles)-1]; name != "" && !slices.Contains(last.Names, name) {
		last.Names = append(last.Names, name)
	}
}

// candidate chooses the column: the one that the cluster has recorded, else a keyspace's shard_by, else the proposed
// one, else the first of the primary key that has a fitting type.
func (f *facts) candidate(db *database, t *table, proposed *layout) candidate {
	c := candidate{table: t, planned: true}
	if key := t.PrimaryKey().Columns; len(key) > 0 {
		c.by = key[max(slices.IndexFunc(key, func(name string) bool { return check.Placeable(t.Column(name)) }), 0)]
	}
	if proposed.shards(t) {
		c.by = proposed.sharded[t]
	}
	for _, ks := range slices.Backward(db.keyspaces) {
		own := db.served[ks.Name].table
		if own == nil || own.Root() != t {
			continue
		}
		c.told = c.told || f.mustOwn(db, ks, own)
		if t.Column(ks.ShardBy) != nil && (f.spread(ks) || !c.asked) {
			c.by, c.keyspace, c.asked = ks.ShardBy, ks, f.spread(ks)
		}
	}
	if record := f.topology.Table(t.Plain()); record != nil && record.Kind == topology.ShardedTable {
		c.by, c.asked = record.Column, len(f.topology.Shards) > 1
		c.planned = !c.asked || record.Step != ""
	} else if record != nil {
		c.reference = record.Kind == topology.ReferenceTable
	}
	if c.copied = proposed.copies(t) && !c.reference && !c.asked; c.copied {
		c.by = ""
	}
	return c
}

// describe words the obstacle for the list of tables.
func (o Obstacle) describe() string {
	all := causes()
	i := slices.IndexFunc(all, func(c cause) bool { return c.kind == strings.TrimPrefix(o.Kind, shardingKind) })
	return strings.TrimSpace(all[i].prefix + " " + abridge(o.Names, shownNames))
}
