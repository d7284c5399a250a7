package sql

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/tabletoken"
	"ringside/sidecar/admin"
)

// enrolSchema has two more tables that can be cached, tags and events, and relations that cannot.
const enrolSchema = `
create table tags (note bigint, tag text);
create table events (at int) partition by range (at);
create table events_1 partition of events for values from (0) to (10);
create view recent as select * from notes;
create materialized view totals as select count(*) from notes;
create unlogged table scratch (n int);
create table parent (n int);
create table child () inherits (parent);
create table secrets (n int);
alter table secrets enable row level security;
create table "a.b" (n int);
create table replicated (n int)`

// enrolAsAdmin adds what only a superuser may. The subscription has no publisher, so its table is entered by hand.
const enrolAsAdmin = `
create foreign data wrapper nothing;
create server nowhere foreign data wrapper nothing;
create foreign table remote (n int) server nowhere;
create subscription feed connection 'host=127.0.0.1' publication feed with (connect = false, slot_name = none);
insert into pg_subscription_rel select oid, 'replicated'::regclass, 'r' from pg_subscription`

// cacheStates returns the state of each table that table list shows as cached.
func (c *cluster) cacheStates() map[string]string {
	c.Helper()
	states := map[string]string{}
	for _, table := range rig.Decode[admin.TableList](c, c.First().MustRun("table", "list", "--json")).Tables {
		if table.Cache != nil {
			states[table.Name] = table.Cache.State
		}
	}
	return states
}

func (c *cluster) wantCacheStates(want map[string]string) {
	c.Helper()
	if got := c.cacheStates(); !maps.Equal(got, want) {
		c.Fatalf("the cached tables are %v, want %v", got, want)
	}
}

// Only tables whose every change fires the trigger are enrolled, by the file in a new cluster and later by commands.
func TestTablesAreEnrolledOrRefused(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{
		schema: enrolSchema, config: "invalidation: off", viewTTL: "200ms",
		endpoint: []string{"cached_tables: [tags, public.events, recent, absent]"},
	}, 1)
	s := c.Add().MustStart()
	c.wantCacheStates(map[string]string{"public.tags": "cached", "public.events": "cached"})
	direct := connect(t, c.direct(0, "app"))
	const triggered = "select tgrelid::regclass::text from pg_trigger where tgname = '" + tabletoken.Trigger + "' order by 1"
	s.MustRun("table", "list", "--wait")
	direct.want("3", "select count(*) from ("+triggered+") t")
	if log := s.Printed(); !rig.ContainsAll(log, "it is a view", "has no table absent") {
		t.Errorf("the log does not say which tables were left out:\n%s", log)
	}

	c.admin(0, enrolAsAdmin)
	direct.exec("create temporary table passing (n int)")
	temporary := direct.exec("select pg_my_temp_schema()::regnamespace::text") + ".passing"
	for table, reason := range map[string]string{
		"remote": "foreign table", "replicated": "a subscription writes it", temporary: "it is temporary",
		"recent": "cache the tables that it reads", "totals": "materialized view", "scratch": "SET LOGGED",
		"events_1": "cache public.events", "parent": "inheritance", "child": "inheritance", "secrets": "row security",
		"ringside.owner": "ringside's own", "absent": "has no table absent", "public.a.b": "has a dot",
	} {
		s.Run("table", "cache", "notes", table).Fails(reason)
	}
	s.Run("table", "cache", "notes", "--near", "1h").Fails("half of view_ttl")
	s.Run("table", "cache", "--all", "--dry-run").
		Succeeds("table public.notes would be cached", "passed over public.secrets", "postgres.result_ttl")
	c.wantCacheStates(map[string]string{"public.tags": "cached", "public.events": "cached"})

	s.Run("flush", "tags").Succeeds("all cached results are flushed")
	s.Run("flush", "users").Fails("no cached table of that name")

	c.admin(0, "drop table tags")
	rig.Eventually(t, func() error {
		if got := s.Run("status").String(); !rig.ContainsAll(got, "public.tags", "dropped or renamed") {
			return fmt.Errorf("status does not name the missing table: %s", got)
		}
		return nil
	})
	s.Run("table", "uncache", "tags", "events", "--wait").Succeeds("table public.tags is uncached")
	c.wantCacheStates(nil)
	direct.want("", triggered)

	s.Run("table", "cache", "notes", "--near", "5ms", "--wait").Succeeds("table public.notes is cached, and near")
	direct.want("notes", triggered)
	s.Run("table", "list").Succeeds("near 5ms")
	s.MustStop()
	s.MustStart() // the file still lists other tables
	c.wantCacheStates(map[string]string{"public.notes": "near"})
}

// The commits of all sidecars count towards a pause, which takes the trigger away until the table is enrolled again.
// A replica runs its reads meanwhile.
func TestATableThatIsOnlyWrittenPauses(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{sidecars: 2, replicas: true, schema: "create table log (n int); create table quiet (n int)"})
	c.First().MustRun("table", "cache", "log", "quiet", "--wait")
	writer := connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	stop := rig.Background(t, 10*time.Millisecond, func() { writer.exec("insert into log values (1)") })
	rig.Within(t, 3*time.Minute, "the pause", func() bool { return strings.Contains(c.First().Page("/topology"), `"paused"`) })
	stop()
	c.First().Run("table", "list", "--wait").Succeeds("paused until")
	c.wantCacheStates(map[string]string{"public.log": "paused", "public.quiet": "cached"})
	writer.want("0", "select count(*) from pg_trigger where tgrelid = 'log'::regclass")
	reader := newResultReader(t, c.First(), "app")
	for _, n := range []string{"2", "3"} {
		writer.exec("insert into log values (" + n + ")")
		reader.onReplica(n, "select max(n) from log where")
	}
	c.First().MustRun("table", "cache", "log", "--wait")
	writer.want("1", "select count(*) from pg_trigger where tgrelid = 'log'::regclass")
}
