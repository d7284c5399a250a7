package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const freshDDLSchema = `
create type mood as enum ('m0');
create type spot as (x int);
create table moods (id bigint primary key, v mood);
create table spots (id int primary key, v spot);
create table parts (id int primary key, v text) partition by list (id);
create table parts1 partition of parts for values in (1);
create table parts2 partition of parts for values in (2);
create table parts3 partition of parts for values in (3);
create table parts4 partition of parts for values in (4);
create function run(text) returns void language plpgsql as 'begin execute $1; end';
create table parents (id int primary key, v text);
create table heirs () inherits (parents);
create schema blue create table swapped (id int primary key, v text);
create schema green create table swapped (id int primary key, v text);
insert into spots values (1, row(1));
insert into parts values (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd');
insert into heirs values (1, 'a');
insert into blue.swapped values (1, 'blue');
insert into green.swapped values (1, 'green')`

// Guards P3 for DDL that runs outside a transaction block or inside a function, or takes no exclusive lock on the
// keyspace's table.
func TestRowsAreFreshAfterAnyDDL(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, defaultLimits: true, config: "invalidation: off", schema: freshDDLSchema,
		sharded: map[string]string{"moods": "id"},
		keyspaces: []string{
			cachedKeyspace("moods", "{id:int}", "value: v"),
			cachedKeyspace("spots", "{id:int}", "value: v, sharded: false"),
			cachedKeyspace("parts", "{id:int}", "value: v, sharded: false"),
			cachedKeyspace("parents", "{id:int}", "value: v, sharded: false"),
			`{ name: swapped, pattern: "swapped:{id:int}", table: blue.swapped, value: v, sharded: false, ttl: 10m }`,
		},
	})
	rig.Soak(t)
	a, reader, id := connect(t, c.endpoint()), c.Sidecars[1], c.keysOn(1, 1, 1)[0]
	flushes := func() int { return strings.Count(c.First().Output(), "has altered their table") }
	a.exec("create index concurrently on spots (id)")
	a.exec("create table unrelated (id int); comment on table parts is 'x'")
	a.exec("vacuum parents")
	a.exec("select run('create temp table scratch (id serial primary key) on commit drop')")
	a.exec("select run('alter table unrelated add v text')")
	if n := flushes(); n != 0 {
		t.Errorf("DDL that changes no row has caused %d flushes", n)
	}
	if a.exec("alter table notes add extra int"); flushes() > 1 {
		t.Errorf("one ALTER TABLE has caused %d flushes", flushes())
	}

	a.exec("insert into moods values ($1, 'm0')", id)
	mood := fmt.Sprint("moods:", id)
	for _, step := range []struct{ sql, key, want string }{
		{"alter table parts detach partition parts1 concurrently", "parts:1", rig.NilReply},
		{"alter type mood rename value 'm0' to 'm1'", mood, "m1"},
		{"begin; alter type mood rename value 'm1' to 'm2'; commit and chain; rollback", mood, "m2"},
		{"do $$ begin alter type spot rename attribute x to y; end $$", "spots:1", `{"y":1}`},
		{"alter table heirs no inherit parents", "parents:1", rig.NilReply},
		{"alter schema blue rename to old; alter schema green rename to blue", "swapped:1", "green"},
		{"select run('drop table parts3')", "parts:3", rig.NilReply},
		{"select run('alter type spot rename attribute y to z')", "spots:1", `{"z":1}`},
		{"update moods set v = v; select run('alter table parts detach partition parts4')", "parts:4", rig.NilReply},
	} {
		rig.Eventually(t, func() error { return freshIsCached(reader, step.key) })
		a.exec(step.sql)
		if got := reader.Try("GET", step.key); got != step.want {
			t.Errorf("after %s: GET %s = %s, want %s", step.sql, step.key, got, step.want)
		}
	}

	// The statement fails while it waits for a reader, and its first step has hidden the partition by then.
	rig.Eventually(t, func() error { return freshIsCached(reader, "parts:2") })
	connect(t, c.direct(0, "app")).exec("begin; select from parts")
	a.exec("set lock_timeout = '500ms'")
	a.wantError("55P03", "alter table parts detach partition parts2 concurrently")
	reader.Want(rig.NilReply, "GET", "parts:2")
}
