package plan

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// deferringCatalog has the table acct, which a test may shard, and whose trigger writes audit.
func deferringCatalog() pgcatalog.Snapshot {
	table := func(oid uint32, schema, name string) pgcatalog.Relation {
		return pgcatalog.Relation{OID: oid, Schema: schema, Name: name, Kind: "r"}
	}
	function := func(oid uint32, name, source string) pgcatalog.Function {
		return pgcatalog.Function{OID: oid, Schema: "public", Name: name, Language: "sql", Source: source}
	}
	acct, owner, setting := table(1, "public", "acct"), table(2, "public", "owner"), table(3, "public", "setting")
	trigger := func(oid uint32) []pgcatalog.Code {
		uses := pgcatalog.Uses{Functions: []uint32{oid}}
		return []pgcatalog.Code{{Kind: "trigger", Events: pgcatalog.OnInsert, Function: oid, Uses: uses}}
	}
	acct.Code, setting.Code = trigger(1), trigger(2)
	owner.Actions = []pgcatalog.Action{{Table: 4, After: pgcatalog.OnDelete, Causes: pgcatalog.OnDelete}}
	return pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			acct, owner, setting, table(4, "public", "note"), table(5, "public", "audit"),
			table(6, "public", "twin"), table(7, "first", "twin"), table(8, "ringside", "pin"),
			{OID: 9, Schema: "public", Name: "notes", Kind: "v", Uses: pgcatalog.Uses{Relations: []uint32{4}}},
			{OID: 10, Schema: "public", Name: "note_idx", Kind: "i", Table: 4},
		},
		Functions: []pgcatalog.Function{
			function(1, "log_it", "insert into audit values (1)"),
			function(2, "SetTenant", "select set_config('app.tenant', '7', false)"),
			function(3, "count_notes", "select count(*) from notes"),
			function(4, "count_accts", "select count(*) from acct"),
			function(5, "next_note", "select nextval('note_id_seq')"),
			function(6, "read_future", "select from future"),
		},
		Identifiers: &pgcatalog.Identifiers{Schemas: []string{"first", "public", "ringside"}},
	}
}

// outdatedBy returns "read" for DDL that is not deferred, "all", or the objects of the catalog that the schema lags by.
func outdatedBy(t *testing.T, sql string, sharded ...bind.ShardedTable) string {
	catalog := deferringCatalog()
	schema := bind.NewSchema(catalog, sharded)
	st, _ := analyzeText(t, sql)
	if st.Definition == nil {
		return "read"
	}
	o, ok := schema.Outdates(st.Definition, []string{"absent", "public"}, len(sharded) > 0)
	if !ok {
		return "read"
	}
	if o.All {
		return "all"
	}
	var lag bind.Lag
	lag.Add(schema, o)
	names := []string{"fresh", "future"}
	for _, r := range catalog.Relations {
		names = append(names, r.Name)
	}
	for _, f := range catalog.Functions {
		names = append(names, f.Name)
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return !lag.Concerns(&bind.Names{Relations: []bind.Name{{Name: name}}})
	})
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

// P10: DDL is deferred only if it changes no route, and leads to no code that changes a setting.
func TestWhatDDLOutdates(t *testing.T) {
	const note = "count_notes next_note note notes owner"
	for _, c := range []struct{ sql, unsharded, sharded string }{
		{"create table fresh (id serial primary key, at date default now())", "fresh", "fresh"},
		{"create table fresh (o int references owner on delete cascade)", "fresh owner", "fresh owner"},
		{"alter table note add n int, drop m", note, note},
		{"alter table setting add n int", "setting", "setting"},
		{"drop table note", note, note},
		{"drop index note_idx", "count_notes next_note note note_idx notes owner", "count_notes next_note note note_idx notes owner"},
		{"drop table if exists fresh", "fresh", "fresh"},

		// These may change routes.
		{"alter table acct add n int", "acct count_accts", "read"},
		{"create table fresh (a int references acct)", "acct count_accts fresh", "read"},
		{"create table fresh (a int default count_accts())", "fresh", "read"},
		{"create table fresh (a int default nextval('acct_id_seq'))", "fresh", "read"},
		{"alter table audit add n int", "acct audit count_accts log_it", "read"},
		{"create table future ()", "future read_future", "read"},
		{"drop table note cascade", note, "read"},
		{"alter table fresh add n int", "fresh", "read"},

		// These may change what other names stand for.
		{"create table first.note ()", "all", "read"},
		{"drop table twin", "all", "read"},
		{"alter table note rename to fresh", "all", "read"},
		{"create table fresh () inherits (note)", "all", "read"},
		{"create view fresh as table note", "all", "read"},
		{"create table pin ()", "read", "read"},

		// These may lead to a setting.
		{`create table fresh (t text default "SetTenant"())`, "read", "read"},
		{"create table fresh (t text default set_config('app.a', '', false))", "read", "read"},
		{"create table fresh (t text default unknown())", "read", "read"},
		{`create trigger t before insert on note execute function "SetTenant"()`, "read", "read"},
		{"create table fresh (like setting including all)", "read", "read"},
		{"alter table note enable trigger t", "read", "read"},
		{"alter table setting add foreign key (n) references note on update cascade", "read", "read"},
		{"create function f() returns int return 1", "read", "read"},
	} {
		if got := outdatedBy(t, c.sql); got != c.unsharded {
			t.Errorf("%s, unsharded: got %q, want %q", c.sql, got, c.unsharded)
		}
		if got := outdatedBy(t, c.sql, bind.ShardedTable{Name: "public.acct", Column: "id"}); got != c.sharded {
			t.Errorf("%s, sharded: got %q, want %q", c.sql, got, c.sharded)
		}
	}
}
