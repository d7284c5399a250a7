package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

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
		"rows are moved by their primary key, and tables have none"}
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
	uniques = cause{"unique", Warning, "unique",
		"a unique index without the shard key holds only within each shard"}
	sequences = cause{"sequences", Warning, "sequence",
		"sequences do not move, so shards would draw the same numbers"}
	partitions = cause{"partitions", Note, "partitions:",
		"every shard needs the same partitions"}
)

// causes is the order in which obstacles are told.
func causes() []cause {
	return []cause{
		noKey, badColumn, inheritance, notOwned, noCreate, secured, foreignKeys, triggers, stubborn, largeObjects,
		referred, links, uniques, sequences, partitions,
	}
}

// candidate is a table with the column by which it would be sharded.
type candidate struct {
	*table
	by        string             // unquoted; empty if nothing suggests one
	asked     bool               // it is to be sharded over several shards
	keyspace  *keyspace.Keyspace // the first of its own; nil if it has none
	reference bool               // the cluster has it on every shard
	told      bool               // a finding of a keyspace asks the role to own it
	referrers []referrer         // the foreign keys of other tables that would keep its rows from moving
}

// referrer is a foreign key, seen from the table that it refers to.
type referrer struct {
	table string
	key   foreignKey
}

// obstacle is one thing in the way of sharding a table.
type obstacle struct {
	cause
	name string // of the part of the table; may be empty
	cure Cure
	// binding says that it concerns a table that is to be sharded, which may be the other end of a foreign key.
	binding bool
}

// judgeSharding reports the obstacles of the tables that are to be sharded. For the home shard it adds those of all
// other tables as notes, and returns the list of tables. proposed may be nil.
func (f *facts) judgeSharding(all *findings, db *database, proposed *layout) (list []Table) {
	home := db.name == f.topology.Home()
	candidates := map[uint32]candidate{}
	for i := range db.tables {
		if t := &db.tables[i]; t.Root == t.OID {
			candidates[t.OID] = f.candidate(db, t, proposed)
		}
	}
	addReferrers(db, candidates, proposed)
	var found []Finding
	for i := range db.tables {
		c, ok := candidates[db.tables[i].OID]
		if !ok {
			continue
		}
		row := Table{Name: c.Name, By: c.by, Obstacles: []Obstacle{}}
		for _, o := range f.obstacles(db, c, candidates, proposed) {
			x := Finding{Level: Note, Kind: shardingKind + o.kind, What: o.what, Items: []string{c.Name},
				Cures: []Cure{o.cure}}
			if o.binding && o.level != Note {
				x.Level, x.Kind, x.Servers = o.level, o.kind, []string{db.name}
				if o.name != "" {
					x.Items = []string{fmt.Sprintf("%s (%s %s)", c.Name, o.prefix, o.name)}
				}
			} else if !home {
				continue
			}
			if o.cause == secured && (o.binding || all.has(secured.kind, c.Name)) { // as its keyspace's finding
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

// addReferrers notes at each table the foreign keys to it that would break, unless it is to be a reference table.
func addReferrers(db *database, candidates map[uint32]candidate, proposed *layout) {
	for i := range db.tables {
		from, ok := candidates[db.tables[i].OID]
		if !ok {
			continue
		}
		for _, k := range from.Foreign {
			to, ok := candidates[k.To]
			if ok && k.To != from.OID && k.breaks(from, to, proposed) && (proposed == nil || !proposed.reference[k.To]) {
				to.referrers = append(to.referrers, referrer{from.Name, k})
				candidates[k.To] = to
			}
		}
	}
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
	c := candidate{table: t}
	placeable := func(name string) bool {
		col, _ := t.column(name)
		return col.Placeable
	}
	if len(t.Key) > 0 {
		c.by = t.Key[max(slices.IndexFunc(t.Key, placeable), 0)]
	}
	if proposed.shards(t.OID) {
		c.by = proposed.sharded[t.OID]
	}
	for _, ks := range slices.Backward(db.keyspaces) {
		s := db.served[ks.Name]
		own := db.table(s.oid)
		if own == nil || own.Root != t.OID {
			continue
		}
		c.told = c.told || f.mustOwn(db, ks, own)
		if _, exists := t.column(ks.ShardBy); exists && (f.spread(ks) || !c.asked) {
			c.by, c.keyspace, c.asked = ks.ShardBy, ks, f.spread(ks)
		}
	}
	if record := f.topology.Table(t.Plain); record != nil && record.Kind == topology.ShardedTable {
		c.by, c.asked = record.Column, len(f.topology.Shards) > 1
	} else if record != nil {
		c.reference = record.Kind == topology.ReferenceTable
	}
	return c
}

// obstacles applies the rules of `ringside table shard` and `ringside move plan` to a table. others are by oid.
func (f *facts) obstacles(db *database, c candidate, others map[uint32]candidate, proposed *layout) (list []obstacle) {
	add := func(why cause, name string, cure Cure) { list = append(list, obstacle{why, name, cure, c.asked}) }
	sql := func(role string, statements ...string) Cure {
		return Cure{Language: SQL, As: role, On: []string{db.name}, Commands: statements}
	}
	destructive := func(statements ...string) Cure {
		cure := sql(tableOwner, statements...)
		cure.Destructive = true
		return cure
	}
	ask := func(remark string, words ...string) Cure {
		cure := f.ask(words...)
		cure.Remark = remark
		return cure
	}
	switch by, _ := c.column(c.by); {
	case len(c.Key) == 0:
		add(noKey, "", sql(tableOwner, c.addKey()))
	case c.asked: // the keyspace has the finding
	case !by.Placeable:
		add(badColumn, by.Quoted+" is "+by.Type,
			ask("to try another column", "table", "shard", c.Plain, "--by", "COLUMN", "--dry-run"))
	case !by.NotNull:
		add(badColumn, by.Quoted+" may be null",
			sql(tableOwner, fmt.Sprintf("alter table %s alter %s set not null;", c.Full, by.Quoted)))
	}
	if len(c.Inherits) > 0 {
		add(inheritance, "", destructive(c.Inherits...))
	}
	if len(c.Others) > 0 && !c.Guarded && !c.told {
		add(notOwned, "", sql(superuser, db.takeOver(c.table)...))
	}
	if !c.SchemaOpen && !c.Guarded {
		add(noCreate, c.Schema, sql(superuser, fmt.Sprintf("grant create on schema %s to %s;", c.Schema, db.Role)))
	}
	if c.Secured && (c.Forced || len(c.Others) == 0 || c.Guarded) { // otherwise ownership ends it
		add(secured, "", sql(superuser, "alter role "+db.Role+" bypassrls;"))
	}
	mute := sql(superuser, "grant set on parameter session_replication_role to "+db.Role+";")
	joined := false // by a foreign key that can stay
	for _, k := range c.Foreign {
		to := others[k.To]
		if k.breaks(c, to, proposed) {
			list = append(list, obstacle{foreignKeys, k.ToName, destructive(k.drop()), c.asked || to.asked})
			continue
		}
		joined = true
		if c.asked && !to.reference && !k.joins(c.by, to.by) {
			add(links, k.ToName, ask("to look for rows that do not", "move", "plan"))
		}
	}
	for _, r := range c.referrers { // the other table has the fault, if it is one
		add(referred, r.table, destructive(r.key.drop()))
	}
	if joined && !db.mayMute && len(c.Triggers) == 0 {
		add(triggers, "of a foreign key", mute)
	}
	for _, g := range c.Triggers {
		if !db.mayMute && g.Enabled != "R" {
			add(triggers, g.Name, mute)
		}
	}
	muted := joined || slices.ContainsFunc(c.Triggers, func(g trigger) bool { return g.Enabled != "R" })
	for _, g := range c.Triggers {
		if g.Enabled == "A" || g.Enabled == "R" && muted {
			add(stubborn, g.Name, sql(tableOwner,
				fmt.Sprintf("alter table %s enable %s %s;", g.Table, g.Keyword, g.Name)))
		}
	}
	for _, col := range c.Columns {
		if col.OID && db.LargeObjects {
			add(largeObjects, col.Quoted,
				destructive(fmt.Sprintf("alter table %s alter %s type bytea using lo_get(%[2]s);", c.Full, col.Quoted)))
		}
	}
	for _, u := range c.Uniques {
		if c.by != "" && !slices.Contains(u.Columns, c.by) {
			whole := Cure{Language: File, On: []string{"the table's keyspace"}, Commands: []string{"sharded: false"},
				Remark: "if it has to hold across shards"}
			if c.Guarded {
				whole.Remark += "; first move all rows to the home shard, and run ringside table detach"
			}
			if c.asked && c.keyspace != nil {
				whole.On = []string{f.keyspaceEntry(c.keyspace)}
			}
			add(uniques, u.Name, whole)
		}
	}
	for _, s := range c.Sequences {
		// The SQL endpoint draws all numbers from the home shard.
		if f.cfg.Postgres == nil && max(s.Increment, -s.Increment) < int64(max(len(f.topology.Shards), 2)) {
			add(sequences, s.Column, ask("to get the statements that set them apart", "move", "plan"))
		}
	}
	if c.Partitioned {
		add(partitions, strconv.Itoa(c.Partitions),
			ask("to give them to a new shard", "shard", "add", "NAME", "DSN", "--copy-schema"))
	}
	return list
}

// breaks reports whether the foreign key cannot stay once rows move.
func (k foreignKey) breaks(from, to candidate, proposed *layout) bool {
	switch {
	case to.reference:
		return false
	case from.asked || to.asked: // rows of a home table stay behind, whatever column joins them
		return from.asked != to.asked
	}
	return !k.joins(from.by, to.by) && !proposed.keeps(from.OID, k.To)
}

func (k foreignKey) drop() string {
	return fmt.Sprintf("alter table %s drop constraint %s;", k.Table, k.Name)
}

// joins reports whether the foreign key makes two columns equal.
func (k foreignKey) joins(column, referred string) bool {
	for i := range k.Columns {
		if k.Columns[i] == column && k.Referred[i] == referred {
			return true
		}
	}
	return false
}

// addKey returns a statement that gives the table a primary key, of columns that are unique already if it has such.
func (c candidate) addKey() string {
	columns := "COLUMNS"
	if c.keyspace != nil {
		columns = c.quoted(fieldNames(c.keyspace))
	} else if i := slices.IndexFunc(c.Uniques, func(u unique) bool { return u.Whole }); i >= 0 {
		columns = c.quoted(c.Uniques[i].Columns)
	}
	return fmt.Sprintf("alter table %s add primary key (%s);", c.Full, columns)
}

// describe words the obstacle for the list of tables.
func (o Obstacle) describe() string {
	all := causes()
	i := slices.IndexFunc(all, func(c cause) bool { return c.kind == strings.TrimPrefix(o.Kind, shardingKind) })
	return strings.TrimSpace(all[i].prefix + " " + abridge(o.Names, shownNames))
}
