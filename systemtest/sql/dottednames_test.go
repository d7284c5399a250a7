package sql

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
	"ringside/shard"
)

// dottedTables has tables with a dot in a name, and those for which they could be taken: a.b and b.
const dottedTables = `
create table "a.b" (id int primary key);
create schema a; create table a.b (id int primary key);
create table b (id int primary key);
create schema "s.t"; create table "s.t"."u.v" (id int primary key); create table "s.t".w (id int primary key);
create table team (id int primary key);
create table plans (id int primary key);
create table memos (id int primary key);
create table events (id int primary key) partition by range (id);
create table "events.all" partition of events default`

const guardsSQL = `select count(*) from pg_trigger
where tgname in ('ringside_guard', 'ringside_reference') and tgrelid not in ('users'::regclass, 'orders'::regclass)`

// Records and commands write schema.name without quotes, so a further dot would let a name stand for another table.
func TestADotInATablesNameIsRefusedAlike(t *testing.T) {
	t.Parallel()
	c := start(t, plan{schema: dottedTables, shards: 2})
	s, direct := c.First(), connect(t, c.direct(0, "ringside"))
	for _, table := range []string{`"a.b"`, `public."a.b"`, "public.a.b", `"s.t"."u.v"`, `"s.t".w`} {
		for _, command := range []string{"shard --by id", "reference", "cache", "detach"} {
			args := append(strings.Fields("table "+command), table)
			if got := s.Run(args...); got.Code == 0 || !rig.ContainsAll(got.Stderr, "has a dot", "rename it") {
				t.Errorf("%q: exit %d: %s", args, got.Code, got.Stderr)
			}
		}
	}
	s.Run("table", "shard", "other.a.b", "--by", "id").Fails("has no table other.a.b")
	for _, command := range []string{`shard attach "a.b"`, `table unique "a.b" --per-shard`} {
		if got := s.Run(strings.Fields(command)...); got.Code != 2 || !strings.Contains(got.Stderr, "has a dot") {
			t.Errorf("%s: exit %d: %s", command, got.Code, got.Stderr)
		}
	}
	direct.want("t", "select "+shard.ResolveTableSQL("'other.a.b'")+" is null")
	for _, call := range []string{
		`attach('"a.b"', 'id')`, `guard_table('"s.t".w', 'id')`, `attach_reference('"a.b"', false)`,
	} {
		direct.wantError("42602", "select ringside."+call)
	}
	direct.want("0", guardsSQL)
}

func TestAMigrationGivesNoPlacedTableANameWithADot(t *testing.T) {
	t.Parallel()
	c := start(t, plan{schema: dottedTables, shards: 2, sharded: map[string]string{"team": "id", "events": "id"}})
	s, app := c.First(), connect(t, c.endpoint())
	s.MustRun("table", "reference", "plans", "memos", "--wait")
	s.MustRun("table", "detach", "memos", "--wait") // a home table with a record, which follows a rename
	s.MustRun("table", "cache", "memos", "--wait")
	for _, migration := range []string{
		`alter table team rename to "team.old"`,
		`alter table team set schema "s.t"`,
		`alter table plans rename to "plans.old"`,
		`create table "team.docs" (id int primary key references team)`,
		`alter table events detach partition "events.all"`,
	} {
		_, err := app.try(migration)
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || !strings.Contains(pg.Message+pg.Hint, "has a dot") {
			t.Errorf("%s: %v", migration, err)
		}
	}
	if t.Failed() {
		return
	}

	// A table that stays on the home shard may have any name, and so may a partition.
	app.exec(`alter table memos rename to "memos.old"`)
	rig.Await(t, "neither name is cached", func() bool { return len(c.cacheStates()) == 0 })
	app.exec(`insert into events select generate_series(1, 50); insert into "memos.old" values (1)`)
	s.MustRun("move", "start", "--vnodes", "0-20000", "--to", "s2", "--wait")
	app.want("50|1", `select (select count(*) from events), (select count(*) from "memos.old")`)
}

// While the home shard has all rows, no migration is refused. The cluster then keeps the record under the former name.
func TestTheClusterDoesNotFollowATableToANameWithADot(t *testing.T) {
	t.Parallel()
	m := startTeams(t, plan{shards: 1})
	m.keys = strings.NewReplacer()
	if notices := m.migrate(`alter table page rename to "page.old"`); !strings.Contains(notices, "has a dot") {
		t.Errorf("the client is told: %s", notices)
	}
	if topology := m.First().Page("/topology"); strings.Contains(topology, "page.old") {
		t.Errorf("the topology is %s", topology)
	}
	m.migrate(`alter table "page.old" rename to page`)
	m.app.want("20", "select count(*) from page")
}

func TestAKeyspaceIsRefusedInASchemaWithADot(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{schema: dottedTables}, 1)
	c.admin(0, `alter role ringside set search_path = "s.t", public`)
	args := []string{rig.Program(t), "init", "--redis", c.Plan.Caches[0].Addr, "--postgres", c.shards[0].DSN()}
	rig.Command{}.Run(t, append(args, "--keyspace", "w")...).Fails("has a dot")

	c.Plan.Keyspaces = append(c.Plan.Keyspaces, `{ name: w, pattern: "w:{id:int}", table: w, sharded: false, ttl: 1m }`)
	s := c.Add().MustStart()
	for _, command := range []string{"GET", "DEL"} {
		if reply := s.Try(command, "w:1"); !strings.Contains(reply, "has a dot") {
			t.Errorf("%s gives %s", command, reply)
		}
	}
	if status := s.Run("status").Stdout; !strings.Contains(strings.Join(strings.Fields(status), " "), "has a dot") {
		t.Errorf("status says:\n%s", status)
	}
}
