package guest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

const cascadeSchema = `
create table users (id int primary key, v text, n int default 0, boss int references users on delete cascade);
create table tokens (id int primary key, v text, owner int references users on delete cascade) partition by hash (id);
create table tokens0 partition of tokens for values with (modulus 2, remainder 0);
create table tokens1 partition of tokens for values with (modulus 2, remainder 1);
create table likes (id int primary key, n int);
create table totals (id int primary key, v int);
create table late (id int primary key, n int);
create table bills (id int primary key, n int);
create table stamped (id int primary key, v text);
create table parents (id int primary key, v text);
create table children (id int primary key, v text, parent int);
insert into users (id, v, boss) values (1, 'a', null), (2, 'b', 1), (3, 'c', null), (4, 'd', null);
insert into tokens select i, 't', least(i, 4) from generate_series(1, 1200) i;
insert into totals values (1, 0);
insert into parents select i, 'p' from generate_series(1, 3) i;
insert into children select i, 'c', i from generate_series(1, 3) i;

create function count_up() returns trigger language plpgsql as $$ begin
	begin insert into totals values (1, 1); exception when unique_violation then update totals set v = v + 1; end;
	return null; end $$;
create trigger count_up after insert or update or delete on likes for each row execute function count_up();
create trigger count_up after update on tokens0 for each row execute function count_up();
create trigger count_up after update on tokens1 for each row execute function count_up();
create constraint trigger count_up after insert on late initially deferred for each row execute function count_up();
create function draw() returns int language sql as 'update totals set v = v + 1 returning v';
alter table bills alter n set default draw();
create function stamp() returns trigger language plpgsql as $$ begin new.v := upper(new.v); return new; end $$;
create trigger stamp before insert or update on stamped for each row execute function stamp()`

// Guards P3 for the rows that a write by key changes besides its own. There is no SQL endpoint, the log cannot be
// followed, and the limits are the defaults.
func TestCascadesOfRowWritesAreFresh(t *testing.T) {
	t.Parallel()
	const lease = 100 * time.Millisecond
	p := plan{
		schema: cascadeSchema, sidecars: 2, config: "invalidation: off",
		ownServer: true, settings: map[string]string{"wal_level": "replica"},
	}
	for table, more := range map[string]string{
		"users": "value: v", "tokens": "value: v", "stamped": "value: v", "parents": "value: v", "children": "value: v",
		"likes": "value: n", "late": "value: n", "bills": "negative_ttl: 1m", "totals": "value: v, near: 100ms",
	} {
		p.keyspaces = append(p.keyspaces, keyspace(table, table+":{id:int}", table, "sharded: false", more))
	}
	c := prepare(t, p)
	writer, reader, db := c.first(), c.sidecars[1], c.databases[0]
	c.Plan.Limits, c.Plan.Config = nil, p.config
	writer.MustStart()
	reader.MustStart()
	writer.MustRun("near", "set", "totals", lease.String(), "--wait")

	awaitReporters := func(want string) {
		t.Helper()
		rig.Eventually(t, func() error {
			if got := db.query(`select coalesce(string_agg(distinct tgrelid::regclass::text, ' '), '') from pg_trigger
where tgname ~ '^ringside_report_[^_]*$' and tgparentid = 0`); got != want {
				return fmt.Errorf("the tables with report triggers are %q, want %q", got, want)
			}
			return nil
		})
	}
	// fresh runs ddl and at once the command, and returns how long that took.
	fresh := func(ddl, command, key, want string) time.Duration {
		t.Helper()
		rig.Eventually(t, func() error { return reader.cached(key) })
		if ddl != "" {
			db.exec(ddl)
		}
		var args []any
		for word := range strings.FieldsSeq(command) {
			args = append(args, word)
		}
		began := time.Now()
		reply, took := writer.Try(args...), time.Since(began)
		if got := reader.Try("GET", key); got != want || strings.HasPrefix(reply, "-") {
			t.Errorf("after %s = %s: GET %s = %s, want %s", command, reply, key, got, want)
		}
		return took
	}
	wantFlushes := func(want int) {
		t.Helper()
		if got := strings.Count(writer.Printed(), "too many rows or unreported ones"); got != want {
			t.Errorf("writes have caused %d flushes, want %d", got, want)
		}
	}

	awaitReporters("tokens totals users")
	fresh("", "DEL users:3", "tokens:3", rig.NilReply)
	rig.Eventually(t, func() error { return reader.cached("tokens:2") })
	fresh("", "UNLINK users:1 users:9", "users:2", rig.NilReply)
	reader.Want(rig.NilReply, "GET", "tokens:2")
	for i, command := range []string{
		"SET likes:1 1", "SET likes:2 1 NX", "SET likes:2 2 XX", "HSET likes:1 n 3", "HMSET likes:1 n 4",
		"HINCRBY likes:1 n 1", "DEL likes:1", "SET late:1 1", "SET tokens:4 u", "SET bills:1 {}",
	} {
		if took := fresh("", command, "totals:1", fmt.Sprint(i+1)); took < lease {
			t.Errorf("%s has changed a near row, and is acknowledged after %v", command, took)
		}
	}
	writer.Want("OK", "SET", "stamped:1", "a")
	fresh("", "SET stamped:1 b", "stamped:1", "B")
	wantFlushes(0)

	fresh("", "DEL users:4", "tokens:1200", rig.NilReply) // too many rows to report
	writer.Want("0", "DEL", "parents:9")                  // the sidecar now knows that this table has no cascade
	fresh("alter table children add foreign key (parent) references parents on delete cascade",
		"DEL parents:1", "children:1", rig.NilReply)
	awaitReporters("children tokens totals users")
	writer.Want("0", "DEL", "late:9")
	fresh("create rule r as on delete to late do instead update totals set v = 20 returning old.id, old.n",
		"DEL late:1", "totals:1", "20")
	writer.Want("OK", "SET", "parents:2", "q")
	fresh(`create function hide() returns trigger language plpgsql as $$ begin
	execute format('update %I set v = $1', 'stamped') using new.v; return null; end $$;
create trigger hide after update on parents for each row execute function hide()`,
		"SET parents:2 r", "stamped:1", "R")
	awaitReporters("children stamped tokens totals users")
	db.exec("insert into tokens values (5000, 't', null)")
	fresh(`create or replace function hide() returns trigger language plpgsql as $$ begin
	execute format('drop table %s', (select tableoid::regclass from tokens where id = 5000)); return null; end $$`,
		"SET parents:2 s", "tokens:5000", rig.NilReply)
}
