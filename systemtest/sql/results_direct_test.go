package sql

import (
	"context"
	"fmt"
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// Promise P3: a change of text search ends the results that depend on it, also if the sidecar does not see its text.
func TestResultsFollowTextSearch(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(1, 1))
	direct, r := connect(t, c.direct(0, "app")), newResultReader(t, c.First(), "app")
	r.exec(`insert into audit values ('the cats');
create text search configuration site (copy = simple);
create text search dictionary stems (template = snowball, language = english);
create function drop_stopwords() returns void language plpgsql as $$ begin
	alter text search dictionary stems (stopwords = english);
end $$`)
	const words = "select strip(to_tsvector('site', what)) from audit"
	r.hit("'cats' 'the'", words)

	direct.exec("alter text search configuration site alter mapping for asciiword with stems")
	r.await("'cat' 'the'", words)
	r.hit("'cat' 'the'", words)

	r.exec("select drop_stopwords()")
	r.want("'cat'", words)
}

// Promise P3 for the worker of an extension such as pglogical, which fires no statement trigger and lists its tables in
// no system catalog. The worker here is that of a built-in subscription, whose tables the test takes off the list.
func TestResultsFollowAnApplyWorker(t *testing.T) {
	t.Parallel()
	const schema = `create table fed (id int primary key, n int) with (autovacuum_enabled = false);
create table fed_parts (id int primary key, n int) partition by range (id);
create table fed_part partition of fed_parts default with (autovacuum_enabled = false);`
	c := start(t, plan{schema: schema, endpoint: []string{"cached_tables: [fed, fed_parts]"}, config: "verify_rate: 0"})
	admin, r := connect(t, c.direct(0, "postgres")), newResultReader(t, c.First(), "app")
	const (
		sums     = "select (select sum(n) from fed), (select sum(n) from fed_parts)"
		triggers = "select count(*) from pg_trigger where tgname ^@ 'ringside' and tgrelid::regclass::text ^@ 'fed'"
	)
	r.hit("NULL|NULL", sums)
	admin.want("3", triggers) // a server without replication pays for no row trigger

	providerDSN := rig.OwnPostgres(t, nil).DSN()
	provider := connect(t, providerDSN)
	provider.exec(schema + "create publication feed for table fed, fed_part")
	admin.exec(fmt.Sprintf("create subscription feed connection '%s' publication feed with (copy_data = false)", providerDSN))
	provider.exec("insert into fed values (1, 1); insert into fed_parts values (1, 1)")
	admin.await("1|1", sums)
	admin.exec("delete from pg_subscription_rel") // the worker remembers the tables that it has written
	r.await("1|1", sums)

	write := func(sql, before, after string) {
		t.Helper()
		r.hit(before, sums)
		provider.exec(sql)
		admin.await(after, sums)
		r.await(after, sums)
	}
	write("update fed set n = 2", "1|1", "2|1")
	write("insert into fed_parts values (2, 2)", "2|1", "2|3")
	write("delete from fed_parts where id = 1", "2|3", "2|2")

	admin.exec("alter table fed disable trigger all")
	provider.exec("update fed set n = 3")
	r.await("3|2", sums)
	write("update fed set n = 4", "3|2", "4|2")

	c.First().MustRun("table", "uncache", "fed", "fed_parts", "--wait")
	admin.want("0", triggers)
}

// Promise P3: a listener reads what a procedure has committed with its notification. No sidecar follows the log, and
// the procedure does not return before the listener has read.
func TestAListenerSeesWhatAProcedureHasCommitted(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(2, 1))
	caller, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	gate, listener := connect(t, c.direct(0, "app")), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	listener.exec("listen news")
	const (
		count = "select count(*) from spare"
		rest  = "commit; perform pg_advisory_xact_lock(1); end $$"
	)
	notified := func(call, before, after string) {
		t.Helper()
		r.hit(before, count)
		gate.exec("select pg_advisory_lock(1)")
		ended := make(chan error, 1)
		go func() {
			_, err := caller.try(call)
			ended <- err
		}()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := listener.WaitForNotification(ctx)
		rig.Must(t, err)
		r.want(after, count)
		gate.exec("select pg_advisory_unlock(1)")
		rig.Must(t, <-ended)
	}

	// Code that commits, and cannot notify, leaves the cache in use.
	const verdict = "select concat(commits, notifies) from (" + pgcatalog.CommitsSQL + ") v (commits, notifies)"
	gate.want("tf", verdict, "do $$ begin insert into spare values (1); "+rest)

	notified("do $$ begin insert into spare values (1); notify news; "+rest, "0", "1")

	caller.exec(`create function tell() returns trigger language plpgsql as $$ begin
	perform pg_notify('news', ''); return null;
end $$;
create trigger tell after insert on spare execute function tell();
create procedure add_one() language plpgsql as $$ begin insert into spare values (1); ` + rest)
	notified("call add_one()", "1", "2")
	r.hit("2", count)
}
