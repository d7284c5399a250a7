package origin

import (
	"fmt"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// describeRelations returns those of the schema public, by name.
func describeRelations(t *testing.T, f *fixture) map[string]pgcatalog.Relation {
	relations := map[string]pgcatalog.Relation{}
	for _, r := range readSnapshot(t, f).Relations {
		if r.Schema == "public" {
			relations[r.Name] = r
		}
	}
	return relations
}

// Promise P10: a default that is taken for random gets no probe, so its values must never repeat.
func TestWhichDefaultsAreRandom(t *testing.T) {
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create schema own; create extension "uuid-ossp"; create extension pgcrypto;
create function own.uuidv7() returns uuid language sql as 'select uuid_nil()';
create function own.uuid_generate_v4() returns uuid language sql as 'select uuid_nil()';
create function own.lower(text) returns text return 'a';
create domain id uuid default gen_random_uuid(); create domain short varchar(4);
create table version18 ();
do $$ begin
	alter table version18 add a uuid default uuidv4(), add b uuid default uuidv7(), add c text default uuidv7('1 day');
exception when undefined_function then
end $$`)
	cases := []struct {
		column string
		random bool
	}{
		{"uuid default gen_random_uuid()", true},
		{"uuid default public.gen_random_uuid()", true},
		{"uuid default uuid_generate_v4()", true},
		{"uuid default uuid_generate_v1mc()", true},
		{"id", true},
		{"id default uuid_generate_v4()", true},
		{"text default uuid_generate_v4()", true},
		{"varchar default gen_random_uuid()::text", true},
		{"varchar(36) default gen_random_uuid()", true},
		{"char(36) default gen_random_uuid()::char(36)", true},
		{"varchar(255) default gen_random_uuid()::varchar(255)", true},
		{"varchar(32) default replace(gen_random_uuid()::text, '-', '')", true},
		{"text default upper(md5(gen_random_uuid()::text))", true},
		{"varchar(40) default 'usr_' || gen_random_uuid()", true},
		{"text default 'a' || gen_random_uuid()::text || 'b'", true},
		{"bytea default gen_random_bytes(16)", true},
		{"text default encode(gen_random_bytes(32), 'hex')", true},

		{"uuid", false},
		{"serial", false},
		{"uuid default own.uuidv7()", false},
		{"uuid default own.uuid_generate_v4()", false},
		{"uuid default uuid_nil()", false},
		{"uuid default uuid_generate_v1()", false},
		{"uuid default uuid_generate_v5(uuid_ns_url(), 'a')", false},
		{"id default uuid_nil()", false},
		{"text default md5(random()::text)", false},
		{"text default md5('a')", false},
		{"text default own.lower(gen_random_uuid()::text)", false},
		{"text default left(gen_random_uuid()::text, 20)", false},
		{"text default gen_random_uuid()::varchar(4)", false},
		{"text default gen_random_uuid()::varchar(14)", false},
		{"text default gen_random_uuid()::char", false},
		{"text default gen_random_uuid()::text::short", false},
		{"text default ('a long prefix, after which nothing fits' || gen_random_uuid())::varchar(36)", false},
		{"text default gen_random_uuid()::text || null", false},
		{"text default replace('a', gen_random_uuid()::text, 'b')", false},
		{"text default encode(gen_random_bytes(4), 'hex')", false},
		{"uuid default case when random() < 0.5 then gen_random_uuid() else uuid_nil() end", false},
	}
	for i, c := range cases {
		f.exec(fmt.Sprintf("create table t%d (c %s)", i, c.column))
	}
	relations := describeRelations(t, f)
	for i, c := range cases {
		if relations[fmt.Sprint("t", i)].Columns[0].Random != c.random {
			t.Errorf("%s: got %v", c.column, !c.random)
		}
	}
	for _, column := range relations["version18"].Columns {
		if !column.Random {
			t.Errorf("the column %s of version18 is not found random", column.Name)
		}
	}
}

// Promise P10: a lookup by an index that identifies a row takes one shard's answer for that of all.
func TestWhichIndexesIdentifyARow(t *testing.T) {
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create type pair as (x numeric, y numeric);
create table t (id int primary key, a text, b text, c pair, constraint constrained unique (a),
	constraint deferred unique (a) deferrable, constraint excludes exclude (a with =));
create unique index plain on t (a);
create unique index wide on t (a desc, b) include (id);
create unique index patterns on t (a text_pattern_ops);
create index repeats on t (a);
create unique index partial on t (a) where b is null;
create unique index computed on t (a, lower(b));
create unique index collated on t (a collate "C");
create unique index images on t (c record_image_ops);
create table parts (a int) partition by list (a); create table part partition of parts default;
create unique index invalid on only parts (a)`)
	f.exec(`create unique index concurrently before_sharding on t (a)`)
	f.exec(`select ringside.guard_table('t', 'id'); create unique index after_sharding on t (a)`)
	f.exec(`create unique index concurrently uncompared on t (a)`)
	f.exec(`create unique index concurrently compared on t (a)`)
	f.exec(pgcatalog.MarkComparedSQL("compared"))
	f.exec(`reindex index concurrently plain`)
	relations := describeRelations(t, f)
	for name, want := range map[string]bool{
		"t_pkey": true, "constrained": true, "plain": true, "wide": true, "patterns": true,
		"before_sharding": true, "after_sharding": true, "compared": true,
		"deferred": false, "excludes": false, "repeats": false, "partial": false, "computed": false, "collated": false,
		"images": false, "invalid": false, "uncompared": false,
	} {
		if index, known := relations[name]; !known || index.Identifies != want {
			t.Errorf("%s: known %v, and not %v", name, known, want)
		}
	}
}
