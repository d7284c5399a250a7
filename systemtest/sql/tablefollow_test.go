package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/systemtest/internal/keying"
)

// awaitCached waits until the cached tables are those of the test cluster's own schema, and these by their states.
func (c *cluster) awaitCached(states map[string]string) {
	c.Helper()
	want := map[string]string{"public.users": "cached", "public.orders": "cached", "public.notes": "cached"}
	for name, state := range states {
		want["public."+name] = state
	}
	rig.Eventually(c, func() error { return differ("the cached tables", fmt.Sprint(c.cacheStates()), fmt.Sprint(want)) })
}

// Tables that are created or renamed by any route are cached without a command, and their results stay fresh.
func TestNewTablesAreCachedByThemselves(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, viewTTL: "200ms", endpoint: []string{"cache_new_tables: true"},
		schema: "create table hot (n int); create table log (n int); create table old (n int)",
	})
	first, second := c.First(), c.Sidecars[1]
	port, direct := connect(t, dsn(first.Postgres, "app", "app")), connect(t, c.direct(0, "app"))
	reader := newResultReader(t, second, "app")
	second.MustRun("table", "cache", "hot", "--near", "5ms")
	second.MustRun("table", "uncache", "log")

	port.exec("create table by_port as select 1 as n")
	direct.exec("create table directly as select 2 as n; drop table log, old; create table log (n int)")
	if status := second.Run("status", "--json").Stdout; strings.Contains(status, string(admin.TableUncached)) {
		t.Errorf("status warns of a dropped table: %s", status)
	}
	c.awaitCached(map[string]string{"hot": "near", "by_port": "cached", "directly": "cached"})
	reader.hit("1|2", "select * from by_port, directly")

	port.exec("alter table by_port rename to a")
	direct.exec("alter table directly rename to b")
	c.awaitCached(map[string]string{"hot": "near", "a": "cached", "b": "cached"})
	const both = "select * from a, b"
	reader.hit("1|2", both)
	port.exec("update b set n = 3")
	reader.hit("1|3", both)
	direct.exec("update a set n = 4")
	reader.await("4|3", both)
	second.Run("table", "list").Succeeds("new tables are cached; taken out: public.log")

	second.Run("table", "uncache", "--all", "--wait").Succeeds("ends the caching of new tables")
	c.wantCacheStates(nil)
	if pageAs[admin.TableList](c, "/tables").CachesNew {
		t.Error("new tables are still cached")
	}
}

// The command covers the tables of several shards, and outlasts the sidecar that has taken it.
func TestFollowingOutlastsTheFirstSidecar(t *testing.T) {
	t.Parallel()
	c := start(t, plan{sidecars: 2, shards: 2, config: "invalidation: off"})
	first, second := c.First(), c.Sidecars[1]
	first.MustRun("table", "cache", "notes", "--near", "5ms")
	first.Run("table", "cache", "--all", "--follow", "--wait").Succeeds("public.users is cached", "later will be cached")
	c.awaitCached(map[string]string{"notes": "near"})
	first.MustStop()

	reader := newResultReader(t, second, "app")
	reader.exec("create table later (n int)")
	reader.hit("0", "select count(*) from later")
	reader.exec("insert into later values (1)")
	reader.hit("1", "select count(*) from later")
}

// The commands show a table's keyed column, and what its writes invalidate. Under a new name it begins without one.
func TestAKeyedTableIsShownAndFollowed(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, endpoint: []string{"cache_new_tables: true"}, config: "invalidation: off\nverify_rate: 0",
		schema: "create table posts (author int)",
	})
	first, reader := c.First(), newResultReader(t, c.Sidecars[1], "app")
	writer := connect(t, dsn(first.Postgres, "app", "app"))
	keying.Set(t, c.Plan.Catalog, map[string]enrolment.Keying{"public.posts": {Columns: "author"}})
	const narrow, wide = "select count(*) from posts where author = 1", "select count(*) from posts"
	rig.Eventually(t, func() error {
		return containsAll("the route", reader.exec("explain (route) "+narrow), "by public.posts.author")
	})
	for n := range 10 {
		reader.hit("0", narrow)
		reader.hit(fmt.Sprint(n), wide)
		writer.exec("insert into posts values (2)")
	}
	first.Run("statements", "--by", "calls").
		Succeeds("narrowed by public.posts.author\n", "invalidated by writes to public.posts\n")
	first.Run("table", "list").Succeeds("cached, keyed by author")

	writer.exec("alter table posts rename to articles")
	c.awaitCached(map[string]string{"articles": "cached"})
	const renamed = "select count(*) from articles where author = 1"
	reader.hit("0", renamed)
	writer.exec("insert into articles values (1)")
	reader.hit("1", renamed)
	writer.await("1", "select count(*) from pg_trigger where tgrelid = 'articles'::regclass")
}
