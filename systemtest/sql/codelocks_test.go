package sql

import (
	"fmt"
	"strings"
	"testing"
)

// Guards P10: code that takes a table lock either holds up the writers of every shard, as on one server, or is refused.
func TestALockOfCodeHoldsOnEveryShardOrIsRefused(t *testing.T) {
	t.Parallel()
	p := plan{shards: 2, defaultLimits: true, config: "verify_rate: 0", sharded: map[string]string{"posts": "id"}}
	p.schema = `
		create table kinds (id int primary key);
		create table posts (id int8 primary key, kind int);
		create table jobs (id int primary key, sql text);
		create table commands (id int primary key, sql text);
		create table audited (id int primary key, sql text);
		create function run_job(n int) returns void language plpgsql as $$
			declare job jobs; begin select * into job from jobs where id = n; execute 'select 1'; execute job.sql; end $$;
		create function run(sql text) returns void language plpgsql as $$ begin execute sql; end $$;` +
		triggerOn("commands", "execute new.sql") +
		triggerOn("audited", "execute format('insert into notes values (%L, %L)', new.id, new.sql)")
	triggers := map[string]string{
		"own": "lock table own in share row exclusive mode", "mutex": "lock table users in share update exclusive mode",
		"of_home": "lock table notes", "of_copy": "lock table kinds in share row exclusive mode",
		"weak": "lock table users in row exclusive mode", "at_home": "lock table users", "late": "lock table users",
	}
	for name := range triggers {
		p.schema += "create table " + name + " (id int8 primary key, body text);"
		if name != "at_home" && name != "late" {
			p.sharded[name] = "id"
		}
	}
	p.keyspaces = []string{
		`{ name: own, pattern: "own:{id:int}", table: own, value: body, ttl: 10m }`,
		`{ name: home, pattern: "home:{id:int}", table: at_home, sharded: false, value: body, ttl: 10m }`,
		`{ name: command, pattern: "command:{id:int}", table: commands, sharded: false, value: sql, ttl: 10m }`,
	}
	c := start(t, p)
	c.First().MustRun("table", "reference", "kinds", "--wait")
	for shard := range c.shards {
		for name, body := range triggers {
			c.admin(shard, triggerOn(name, body))
		}
		c.admin(shard, `drop trigger on_late on late;
			create constraint trigger late after insert on late initially deferred for each row execute function on_late()`)
	}
	app := connect(t, c.endpoint())
	app.exec("alter table posts add foreign key (kind) references kinds")
	app.exec("insert into kinds values (1)")
	app.exec(`insert into jobs values (1, 'lock users'), (2, 'select from kinds for update'), (3, 'lock notes')`)
	c.admin(0, "set session_replication_role = replica; insert into commands values (0, 'lock users')")
	home, away := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	insert := func(table string, id int64) string { return fmt.Sprintf("insert into %s values (%d)", table, id) }
	const (
		refused, allowed, holds = "error 0A000", "", "holds"
		usersLocked             = "select count(*) from pg_locks where relation = 'users'::regclass and mode ~ '^AccessEx'"
	)
	for _, test := range []struct{ want, sql string }{
		{refused, insert("own", home)},
		{refused, insert("own", away)},
		{refused, insert("mutex", away)},
		{refused, insert("of_home", away)},
		{allowed, insert("of_home", home)},
		{refused, insert("of_copy", away)},
		{allowed, insert("weak", away)},
		{refused, insert("at_home", 1)},
		{refused, insert("late", 1)},

		{refused, "do $$ begin lock users; if false then alter table users add n int; end if; end $$"},
		{refused, "do $$ begin lock users; create table filled as select 1; end $$"},
		{refused, "do $$ begin if exists (table jobs) then lock users; end if; create table empty (); end $$"},
		{holds, "do $$ begin lock users; alter table users add n int; end $$"},
		{holds, "do $$ begin lock users; create table empty (); end $$"},
		{holds, "lock users; do $$ begin lock users; alter table users add if not exists name text; end $$"},
		{allowed, "do $$ begin alter table users add if not exists name text; end $$"},
		{allowed, `do $$ declare t text; begin for t in select 'users' from jobs loop
			execute 'alter table ' || t || ' add if not exists name text'; end loop; end $$`},

		{refused, "select run_job(1)"},
		{refused, "select run_job(2)"},
		{allowed, "select run_job(3)"},
		{refused, "select run(sql) from jobs where id = 1"},
		{refused, "do $$ declare q text; begin for q in select sql from jobs where id = 1 loop execute q; end loop; end $$"},
		{refused, "insert into commands values (1, 'lock users')"},
		{refused, "insert into commands values (1, 'select from kinds for update')"},
		{refused, "update commands set id = 1"},
		{allowed, "insert into commands values (1, 'lock notes')"},
		{allowed, "insert into audited values (1, 'lock users')"},
	} {
		app.exec("begin")
		got := app.outcome(test.sql)
		if got == allowed && test.want == holds && c.admin(0, usersLocked)+c.admin(1, usersLocked) == "11" {
			got = holds
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.sql, got, test.want)
		}
		app.exec("rollback")
		app.exec("discard all")
	}
	for _, key := range []string{fmt.Sprint("own:", away), "home:1", "command:1"} {
		if got := c.First().Try("SET", key, "lock users"); !strings.Contains(got, "BADROW") {
			t.Errorf("SET %s: got %q, want BADROW", key, got)
		}
	}
}
