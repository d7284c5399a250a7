package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const (
	tableOwner = "the table's owner"
	removal    = "# remove this keyspace"
)

// judgeKeyspace checks a keyspace against its table on one shard.
func (f *facts) judgeKeyspace(all *findings, db *database, ks *keyspace.Keyspace) {
	s := db.served[ks.Name]
	t := db.table(s.oid)
	if t == nil {
		f.judgeMissing(all, db, ks)
		return
	}
	followed := db.publication.Tables[ks.Name]
	// The cure of ownership brings the rights on the table, and ends row security unless that is forced.
	mustOwn := f.mustOwn(db, ks, t)
	if mustOwn {
		x := all.add(Fault, "ownership", db.name, "the role does not own tables that it has to publish or shard",
			t.Name)
		x.sql(superuser, db.takeOver(t)...)
	}
	if !t.SchemaUsable {
		all.add(Fault, "rights", db.name, "the role lacks USAGE on schemas", t.Schema).
			sql(superuser, fmt.Sprintf("grant usage on schema %s to %s;", t.Schema, db.Role))
	}
	unreadable := slices.Contains(t.Lacks, "select")
	grant := fmt.Sprintf("grant %s on %s to %s;", strings.Join(t.Lacks, ", "), t.Full, db.Role)
	switch {
	case mustOwn, len(t.Lacks) == 0:
	case unreadable:
		all.add(Fault, "rights", db.name, "the role may not read tables", t.Name).sql(tableOwner, grant)
	default:
		all.add(Warning, "rights", db.name, "the role may not write tables, so writes of their keys will fail", t.Name).
			sql(tableOwner, grant)
	}
	if s.Refusal != nil && !unreadable {
		f.judgeMisfit(all, db, ks, t)
		return
	}
	hides := unreadable && t.Secured // the sidecar looks at the policies only of a table that it can read
	for _, limit := range s.Limits {
		if hides = hides || limit.IsRowSecurity(); !limit.IsRowSecurity() && !limit.IsRules() {
			all.add(Fault, "keyspace", db.name, limit.Reason).file(f.keyspaceEntry(ks), removal)
		}
	}
	if hides && (!mustOwn || t.Forced) {
		db.rowSecurity(all, t)
	}
	if len(t.Rules) > 0 {
		all.add(Fault, "rules", db.name, "PostgreSQL refuses ringside's writes on tables with rules", t.Name).
			sql(tableOwner, t.Rules...).remark("after replacing them by triggers").destructive()
	}
	if followed.Unfit != "" && db.Version >= followedFrom {
		f.judgeUnfollowed(all, db, ks, t)
	}
	if db.name == f.topology.Home() {
		f.judgePlacement(all, db, ks)
	}
}

// mustOwn reports whether the role has to own the table of a keyspace, and does not.
func (f *facts) mustOwn(db *database, ks *keyspace.Keyspace, t *table) bool {
	toPublish := f.follows(db) && db.Version >= followedFrom && !db.publication.Tables[ks.Name].Published
	return len(t.Others) > 0 && (toPublish && t.Others[0].Table == t.Full || f.spread(ks) && !t.Guarded)
}

// takeOver returns the statements by which the role comes to own a table. It does not take the table from an ordinary
// owner, which would lose its rights, and does not make the role a member of a superuser.
func (db *database) takeOver(t *table) (statements []string) {
	for _, o := range t.Others {
		if o.Superuser {
			statements = append(statements, fmt.Sprintf("alter table %s owner to %s;", o.Table, db.Role))
		} else {
			statements = append(statements, fmt.Sprintf("grant %s to %s;", o.Owner, db.Role))
		}
	}
	return statements
}

func (db *database) rowSecurity(all *findings, t *table) {
	all.add(Fault, "row_security", db.name,
		"row-level security may hide rows from the role, so an absent row gives an error and rows cannot move", t.Name).
		sql(superuser, "alter role "+db.Role+" bypassrls;")
}

// judgeMissing handles a keyspace whose name leads to no table.
func (f *facts) judgeMissing(all *findings, db *database, ks *keyspace.Keyspace) {
	home := &f.databases[0]
	model := home.table(home.served[ks.Name].oid)
	name := ks.Table[strings.LastIndex(ks.Table, ".")+1:]
	similar := slices.IndexFunc(db.tables, func(t table) bool { return strings.EqualFold(t.Relation, name) })
	const missing = "keyspaces name tables that do not exist, or are not on the role's search_path"
	switch {
	case db.served[ks.Name].oid != 0:
		all.add(Fault, "table", db.name, "keyspaces name views or the like, which have no key", ks.Table).
			file(f.keyspaceEntry(ks), "table: NAME").remark("naming a table")
	case model != nil:
		all.add(Fault, "table", db.name, "tables are to be sharded, and exist only on "+home.name, ks.Table).
			shell("", fmt.Sprintf("pg_dump %s --schema-only --no-owner -t %s | psql %s",
				home.at.flags(), shellWord(model.Full), db.at.flags()))
	case similar >= 0:
		all.add(Fault, "table", db.name, missing, ks.Table).
			file(f.keyspaceEntry(ks), "table: "+strconv.Quote(db.tables[similar].Plain))
	default:
		all.add(Fault, "table", db.name, missing, ks.Table).
			file(f.keyspaceEntry(ks), "table: SCHEMA.NAME").remark("unless you create the table")
	}
}

// judgeMisfit handles a keyspace that the sidecar would refuse for its pattern or its value.
func (f *facts) judgeMisfit(all *findings, db *database, ks *keyspace.Keyspace, t *table) {
	s := db.served[ks.Name]
	at := fmt.Sprintf("keyspace %s does not fit table %s", ks.Name, t.Name)
	if s.Refusal.Column != "" {
		at += ", column " + s.Refusal.Column
	}
	x := all.add(Fault, "keyspace", db.name, at+": "+s.Refusal.Reason)
	c, exists := t.column(s.Refusal.Column)
	isField := slices.ContainsFunc(ks.Fields, func(field keyspace.Field) bool { return field.Name == s.Refusal.Column })
	switch {
	case s.Refusal.Column != "" && !isField:
		x.file(f.keyspaceEntry(ks), "value: "+keyspace.WholeRow)
	case exists && !c.NotNull:
		x.sql(tableOwner, fmt.Sprintf("alter table %s alter %s set not null;", t.Full, c.Quoted))
	case len(s.keys) > 0:
		pattern := ks.Name
		for _, field := range s.keys[0] {
			pattern += fmt.Sprintf(":{%s:%v}", field.Name, field.Type)
		}
		x.file(f.keyspaceEntry(ks), "pattern: "+strconv.Quote(pattern), "shard_by: "+strconv.Quote(s.keys[0][0].Name))
	case s.Refusal.Column == "":
		x.sql(tableOwner, fmt.Sprintf("alter table %s add unique (%s);", t.Full, t.quoted(fieldNames(ks))))
	default:
		x.file(f.keyspaceEntry(ks), removal).remark("since no key of the table fits a pattern")
	}
}

func fieldNames(ks *keyspace.Keyspace) (names []string) {
	for _, field := range ks.Fields {
		names = append(names, field.Name)
	}
	return names
}

// quoted lists columns of the table for a statement.
func (t *table) quoted(columns []string) string {
	var names []string
	for _, name := range columns {
		c, _ := t.column(name)
		names = append(names, c.Quoted)
	}
	return strings.Join(names, ", ")
}

// judgeUnfollowed handles a table whose changes cannot be followed.
func (f *facts) judgeUnfollowed(all *findings, db *database, ks *keyspace.Keyspace, t *table) {
	const effect = ", so changes by other programs would not invalidate cached rows"
	followed := db.publication.Tables[ks.Name]
	switch {
	case f.spread(ks) && (len(t.Inherits) > 0 || len(t.Key) == 0 && followed.Identity):
		// These keep the table from being sharded too, and that finding has the cure of both.
	case followed.Identity:
		var statements []string
		own := slices.IndexFunc(t.Uniques, func(u unique) bool { return u.Whole && ks.HasColumns(u.Columns) })
		// An index serves only if it is the key of all the table's keyspaces.
		shared := slices.ContainsFunc(db.keyspaces, func(o *keyspace.Keyspace) bool {
			return db.served[o.Name].oid == t.OID && !o.HasColumns(fieldNames(ks))
		})
		if own >= 0 && !shared && !t.Partitioned {
			statements = []string{fmt.Sprintf("alter table %s replica identity using index %s;", t.Full,
				t.Uniques[own].Name)}
		} else {
			for _, leaf := range t.Leaves {
				statements = append(statements, "alter table "+leaf+" replica identity full;")
			}
		}
		all.add(Fault, "replica_identity", db.name, "the replica identity lacks a keyspace's key"+effect, t.Name).
			sql(tableOwner, statements...)
	case len(t.Unlogged) > 0:
		for _, name := range t.Unlogged {
			all.add(Fault, "unlogged", db.name, "tables are unlogged"+effect, t.Name).
				sql(tableOwner, "alter table "+name+" set logged;").remark("at a quiet time, since it rewrites them")
		}
	default:
		all.add(Fault, "unfollowed", db.name, followed.Unfit+effect, t.Name).
			file(f.keyspaceEntry(ks), removal)
	}
}

// judgePlacement compares where a keyspace wants its rows with where the cluster has them. db is the home shard.
func (f *facts) judgePlacement(all *findings, db *database, ks *keyspace.Keyspace) {
	record, at := f.topology.Table(ks.Table), f.keyspaceEntry(ks)
	switch {
	case ks.Home && f.topology.RecordsTables() != nil:
		all.add(Fault, "format", "", "sharded: false needs cluster format 2", ks.Name).
			shell("", "ringside cluster upgrade").remark("while sidecars run without that setting")
	case record == nil && f.staysHome(db, ks),
		record != nil && record.Step == "" && record.Kind == topology.HomeTable && !ks.Home:
		all.add(Fault, "placement", "", "tables are to be sharded, but all their rows are on "+db.name+
			", where they stay until you run ringside table shard", ks.Table).
			file(at, "sharded: false").remark("for the time being")
	case record == nil, record.Step != "", record.Kind.OnHome():
	case ks.Home && (db.table(db.served[ks.Name].oid).Guarded || !f.topology.HomeOwnsAll()):
		all.add(Fault, "placement", "", "keyspaces say sharded: false, but the cluster has sharded their tables",
			ks.Name).
			file(at, "sharded: true")
	case f.topology.Misplaces(ks) != nil:
		all.add(Fault, "placement", "",
			"keyspaces look for rows by another column than the one that has placed them", ks.Name).
			file(at, "shard_by: "+strconv.Quote(record.Column)).remark("with that field in the pattern")
	}
}

// staysHome reports whether the first start would leave a table whole, because sharding it would hide rows.
func (f *facts) staysHome(home *database, ks *keyspace.Keyspace) bool {
	for i := range f.databases {
		if db := &f.databases[i]; db != home && db.served[ks.Name].rows.HasRows {
			return false
		}
	}
	hasher, rows := ring.NewHasher(), home.served[ks.Name].rows
	return rows.GuardedBy == "" && slices.ContainsFunc(rows.Sample, func(key string) bool {
		return int(f.topology.ShardOf([]byte(key), hasher.Vnode([]byte(key)))) != f.topology.ShardIndex(home.name)
	})
}
