package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/check"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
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
	t := s.table
	if t == nil {
		f.judgeMissing(all, db, ks)
		return
	}
	followed := db.publication.Tables[ks.Name]
	// The cure of ownership brings the rights on the table, and ends row security unless that is forced.
	mustOwn := f.mustOwn(db, ks, t)
	if mustOwn {
		x := all.add(Fault, "ownership", db.name, "the role does not own tables that it has to publish or shard",
			db.defs.Short(t))
		x.sql(superuser, db.takeOver(t)...)
	}
	if !t.Access.UsesSchema {
		all.add(Fault, "rights", db.name, "the role lacks USAGE on schemas", t.QuotedSchema).
			grant(fmt.Sprintf("grant usage on schema %s to %s;", t.QuotedSchema, db.Role))
	}
	unreadable := slices.Contains(t.Access.Lacks, "select")
	grant := fmt.Sprintf("grant %s on %s to %s;", strings.Join(t.Access.Lacks, ", "), t.Quoted, db.Role)
	switch {
	case mustOwn, len(t.Access.Lacks) == 0:
	case unreadable:
		all.add(Fault, "rights", db.name, "the role may not read tables", db.defs.Short(t)).sql(tableOwner, grant)
	default:
		all.add(Warning, "rights", db.name, "the role may not write tables, so writes of their keys will fail",
			db.defs.Short(t)).
			sql(tableOwner, grant)
	}
	if s.Refusal != nil && !unreadable {
		f.judgeMisfit(all, db, ks, t)
		return
	}
	hides := unreadable && t.Access.Secured // the sidecar looks at the policies only of a table that it can read
	for _, limit := range s.Limits {
		if hides = hides || limit.IsRowSecurity(); !limit.IsRowSecurity() && !limit.IsRules() {
			all.add(Fault, "keyspace", db.name, limit.Reason).file(f.keyspaceEntry(ks), removal)
		}
	}
	if hides && (!mustOwn || t.ForcedPolicy) {
		db.rowSecurity(all, t)
	}
	var rules []string
	for _, g := range t.Triggers {
		if g.Rule {
			rules = append(rules, fmt.Sprintf("drop rule %s on %s;", g.Quoted, t.Quoted))
		}
	}
	if len(rules) > 0 {
		all.add(Fault, "rules", db.name, "PostgreSQL refuses ringside's writes on tables with rules", db.defs.Short(t)).
			sql(tableOwner, rules...).remark("after replacing them by triggers").destructive()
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
	return toPublish && !t.Access.Owns || f.spread(ks) && !t.Root().HasGuard && !t.HasGuard && len(check.NotOwnedIn(t)) > 0
}

// takeOver returns the statements by which the role comes to own a table.
func (db *database) takeOver(t *table) []string {
	statements := check.TakeOver(t, db.Role)
	for i := range statements {
		statements[i] += ";"
	}
	return statements
}

func (db *database) rowSecurity(all *findings, t *table) {
	all.add(Fault, "row_security", db.name,
		"row-level security may hide rows from the role, so an absent row gives an error and rows cannot move",
		db.defs.Short(t)).
		sql(superuser, "alter role "+db.Role+" bypassrls;")
}

// judgeMissing handles a keyspace whose name leads to no table.
func (f *facts) judgeMissing(all *findings, db *database, ks *keyspace.Keyspace) {
	home := &f.databases[0]
	model := home.served[ks.Name].table
	name := ks.Table[strings.LastIndex(ks.Table, ".")+1:]
	tables := db.tables()
	similar := slices.IndexFunc(tables, func(t *table) bool { return strings.EqualFold(t.Name, name) })
	const missing = "keyspaces name tables that do not exist, or are not on the role's search_path"
	switch {
	case db.served[ks.Name].found:
		all.add(Fault, "table", db.name, "keyspaces name views or the like, which have no key", ks.Table).
			file(f.keyspaceEntry(ks), "table: NAME").remark("naming a table")
	case model != nil:
		all.add(Fault, "table", db.name, "tables are to be sharded, and exist only on "+home.name, ks.Table).
			shell("", fmt.Sprintf("pg_dump %s --schema-only --no-owner -t %s | psql %s",
				home.at.flags(), display.ShellWord(model.Quoted), db.at.flags()))
	case similar >= 0:
		all.add(Fault, "table", db.name, missing, ks.Table).
			file(f.keyspaceEntry(ks), "table: "+strconv.Quote(tables[similar].Plain()))
	default:
		all.add(Fault, "table", db.name, missing, ks.Table).
			file(f.keyspaceEntry(ks), "table: SCHEMA.NAME").remark("unless you create the table")
	}
}

// judgeMisfit handles a keyspace that the sidecar would refuse for its pattern or its value.
func (f *facts) judgeMisfit(all *findings, db *database, ks *keyspace.Keyspace, t *table) {
	s := db.served[ks.Name]
	at := fmt.Sprintf("keyspace %s does not fit table %s", ks.Name, db.defs.Short(t))
	if s.Refusal.Column != "" {
		at += ", column " + s.Refusal.Column
	}
	x := all.add(Fault, "keyspace", db.name, at+": "+s.Refusal.Reason)
	c := t.Column(s.Refusal.Column)
	isField := slices.ContainsFunc(ks.Fields, func(field keyspace.Field) bool { return field.Name == s.Refusal.Column })
	switch {
	case s.Refusal.Column != "" && !isField:
		x.file(f.keyspaceEntry(ks), "value: "+keyspace.WholeRow)
	case c != nil && !c.NotNull:
		x.sql(tableOwner, fmt.Sprintf("alter table %s alter %s set not null;", t.Quoted, c.Quoted))
	case len(s.Keys) > 0:
		pattern := ks.Name
		for _, field := range s.Keys[0] {
			pattern += fmt.Sprintf(":{%s:%v}", field.Name, field.Type)
		}
		x.file(f.keyspaceEntry(ks), "pattern: "+strconv.Quote(pattern), "shard_by: "+strconv.Quote(s.Keys[0][0].Name))
	case s.Refusal.Column == "":
		x.sql(tableOwner, fmt.Sprintf("alter table %s add unique (%s);", t.Quoted, quoted(t, fieldNames(ks))))
	default:
		x.file(f.keyspaceEntry(ks), removal).remark("since no key of the table fits a pattern")
	}
}

func fieldNames(ks *keyspace.Keyspace) []string {
	return each.Map(ks.Fields, func(field keyspace.Field) string { return field.Name })
}

// quoted lists columns of a table for a statement.
func quoted(t *table, columns []string) string { return strings.Join(t.QuotedColumns(columns), ", ") }

// judgeUnfollowed handles a table whose changes cannot be followed.
func (f *facts) judgeUnfollowed(all *findings, db *database, ks *keyspace.Keyspace, t *table) {
	const effect = ", so changes by other programs would not invalidate cached rows"
	followed := db.publication.Tables[ks.Name]
	unlogged := slices.DeleteFunc(t.Tree(), func(part *table) bool { return !part.Unlogged })
	switch {
	case f.spread(ks) && (len(check.EndInheritance(t)) > 0 || len(t.PrimaryKey().Columns) == 0 && followed.Identity):
		// These keep the table from being sharded too, and that finding has the cure of both.
	case followed.Identity:
		var statements []string
		own := slices.IndexFunc(t.Keys, func(u pgcatalog.UniqueKey) bool { return u.Whole && ks.HasColumns(u.Columns) })
		// An index serves only if it is the key of all the table's keyspaces.
		shared := slices.ContainsFunc(db.keyspaces, func(o *keyspace.Keyspace) bool {
			return db.served[o.Name].table == t && !o.HasColumns(fieldNames(ks))
		})
		if own >= 0 && !shared && t.Kind != "p" {
			statements = []string{fmt.Sprintf("alter table %s replica identity using index %s;", t.Quoted,
				t.Keys[own].Quoted)}
		} else {
			for _, part := range t.Tree() {
				if part.Kind == "r" {
					statements = append(statements, "alter table "+part.Quoted+" replica identity full;")
				}
			}
		}
		all.add(Fault, "replica_identity", db.name, "the replica identity lacks a keyspace's key"+effect, db.defs.Short(t)).
			sql(tableOwner, statements...)
	case len(unlogged) > 0:
		for _, part := range unlogged {
			all.add(Fault, "unlogged", db.name, "tables are unlogged"+effect, db.defs.Short(t)).
				sql(tableOwner, "alter table "+part.Quoted+" set logged;").remark("at a quiet time, since it rewrites them")
		}
	default:
		all.add(Fault, "unfollowed", db.name, followed.Unfit+effect, db.defs.Short(t)).
			file(f.keyspaceEntry(ks), removal)
	}
}

// judgePlacement compares where a keyspace wants its rows with where the cluster has them. db is the home shard.
func (f *facts) judgePlacement(all *findings, db *database, ks *keyspace.Keyspace) {
	record, at := f.topology.Table(ks.Table), f.keyspaceEntry(ks)
	switch {
	case ks.Home && f.topology.RecordsTables() != nil:
		all.add(Fault, "format", "", "sharded: false needs cluster format 2", ks.Name).
			shell("", f.command("cluster", "upgrade")).remark("while sidecars run without that setting")
	case record == nil && f.staysHome(db, ks),
		record != nil && record.Step == "" && record.Kind == topology.HomeTable && !ks.Home:
		all.add(Fault, "placement", "", "tables are to be sharded, but all their rows are on "+db.name+
			", where they stay until you run ringside table shard", ks.Table).
			file(at, "sharded: false").remark("for the time being")
	case record == nil, record.Step != "", record.Kind.OnHome():
	case ks.Home && record.Column != ks.ShardBy && (db.served[ks.Name].table.Root().HasGuard || !f.topology.HomeOwnsAll()):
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
	return !home.served[ks.Name].table.Root().HasGuard && slices.ContainsFunc(rows.Values, func(key string) bool {
		return int(f.topology.ShardOf([]byte(key), hasher.Vnode([]byte(key)))) != f.topology.ShardIndex(home.name)
	})
}
