package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/cache"
	"ringside/internal/rig"
)

// The sidecar sends the steps of a commit together with a write. These tests are about what it then cannot hold back.

// commandsTable has a deferred trigger, which raises a notice and runs the statement that a new row has.
const commandsTable = `
create table commands (id serial primary key, sql text);
create function obey() returns trigger language plpgsql as $$
	begin raise notice 'obeying'; execute new.sql; return null; end $$;
comment on function obey is 'ringside: local';
create constraint trigger obey after insert on commands initially deferred for each row execute function obey()`

func withCommands(t *testing.T) *cluster {
	c := twoShards(t)
	home := connect(t, c.direct(0, "app"))
	home.exec(commandsTable)
	t.Cleanup(func() { c.admin(0, "drop table public.commands; drop function public.obey") })
	return c
}

// Promises P3 and P10.
func TestDeferredTriggersFireAsAtAServersCommit(t *testing.T) {
	c := withCommands(t)
	endpoint, server := dial(t, c.endpoint()), dial(t, c.direct(0, "app"))
	endpoint.query("insert into notes values (7001, 'first') on conflict (id) do update set body = 'first'")
	for i, command := range []string{
		"select 1", "select 1 / 0", "update notes set body = ''%d'' where id = 7001", "select pg_sleep(0.7)",
	} {
		for j, form := range []string{"%s", "begin; %s; commit", "set statement_timeout = '600ms'; commit; %s"} {
			body := fmt.Sprint(10*i + j)
			// Each statement has a shape of its own, so that the sidecar has learnt nothing about it.
			insert := fmt.Sprintf("insert into commands as c%s (sql) values ('%s')", body, strings.Replace(command, "%d", body, 1))
			var answers [2]string
			for k, w := range []*wire{endpoint, server} {
				for step := range strings.SplitSeq(fmt.Sprintf(form, insert), "; ") {
					answers[k] += w.query(step) + " "
				}
				if w.query("reset statement_timeout"); strings.Contains(command, "/ 0") {
					answers[k] += w.lastError.Where
				}
				if w == endpoint && strings.Contains(command, "notes") {
					c.Sidecars[1].Want(body, "GET", "note:7001")
				}
			}
			rig.Must(t, differ(fmt.Sprintf(form, insert), answers[0], answers[1]))
		}
	}
}

// A server that ends a session says how far it has got, so the client need not doubt whether its write is committed.
func TestAWriteThatAServerHasEndedIsKnownToHaveFailed(t *testing.T) {
	c := withCommands(t)
	admin := connect(t, c.direct(0, "ringside"))
	for _, sql := range []string{
		"insert into commands (sql) select 'select 1' from pg_sleep(600)",
		"insert into commands (sql) values ('select pg_sleep(600)')",
	} {
		w := dial(t, c.endpoint())
		w.send(msgQuery(sql))
		admin.await("t", "select bool_and(pg_terminate_backend(pid)) from pg_stat_activity where wait_event = 'PgSleep'")
		if got := w.until("Ready"); !strings.HasSuffix(got, "Error(08006) Ready(I)") {
			t.Errorf("%s: %s", sql, got)
		}
		admin.want("0", "select count(*) from public.commands")
	}
}

// The reset of a session travels with the next client's statement, which must not run without it.
func TestNoStatementRunsAfterAResetThatHasFailed(t *testing.T) {
	c := twoShards(t)
	id := c.keysOn(1, 710_000, 1)[0]
	owner, restricted := connect(t, c.endpoint()), connect(t, c.endpoint())
	owner.exec("insert into users (id, visits) values ($1, 0) on conflict (id) do update set visits = 0", id)
	restricted.exec("set role other")
	c.admin(1, "revoke other from app")
	defer c.admin(1, "grant other to app")
	failure := restricted.wantError("42501", fmt.Sprintf("update users set visits = 1 where id = %d", id))
	if !strings.Contains(failure.Message, "set role") {
		t.Errorf("the error is not that of the reset: %s", failure.Message)
	}
	owner.want("0|app", "select visits, current_user from users where id = $1", id)
}

// An update of a cached row takes three round trips: statement, COMMIT and clean. Its poison travels beside the first.
func TestACachedRowIsPoisonedWhileItsUpdateRuns(t *testing.T) {
	c := twoShards(t)
	app, blocker := dial(t, c.endpoint()), connect(t, c.direct(0, "app"))
	poisoned := func(id int) (found bool) {
		for _, server := range c.caches {
			redis := rig.DialRedis(t, server.Addr(), 0).Client
			for _, name := range redis.Keys(t.Context(), fmt.Sprintf("%s*note:%d", cache.Prefix, id)).Val() {
				entry, err := redis.Get(t.Context(), name).Bytes()
				found = found || err == nil && cache.Kind(entry) == cache.KindPoison
			}
		}
		return found
	}
	const update = "update notes as early set body = '%s' where id = %d"
	app.query("insert into notes values (7002, 'a'), (7003, 'a') on conflict do nothing")
	for end, want := range map[string]string{"commit": "c", "delete from notes where id = 7003; commit": ""} {
		app.query("insert into notes values (7003, 'a') on conflict do nothing")
		app.query(fmt.Sprintf(update, "b", 7002))
		blocker.exec("begin; select from notes where id = 7003 for update")
		app.send(msgQuery(fmt.Sprintf(update, "c", 7003)))
		rig.Await(t, "the row is poisoned", func() bool { return poisoned(7003) })
		blocker.exec(end)
		app.until("Ready")
		if want != "" {
			c.Sidecars[1].Want(want, "GET", "note:7003")
		}
		rig.Await(t, "the poison is gone", func() bool { return !poisoned(7003) })
	}
}
