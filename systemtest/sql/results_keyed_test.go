package sql

import (
	"strconv"
	"strings"
	"testing"

	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/tabletoken"
	"ringside/systemtest/internal/keying"
)

const (
	postsSchema = `;
create table posts (id int, author int, tag text) partition by range (id);
create table posts_low partition of posts for values from (0) to (100000);
insert into posts select i, i, 't\' || i from generate_series(1, 50) i`
	postsBy = "select count(*) from posts where author = $1"
)

// postsPlan caches only posts, notes and users. Each of 50 authors has one post.
func postsPlan(sidecars, shards int) plan {
	p := resultsPlan(sidecars, shards)
	p.schema += postsSchema
	p.endpoint = []string{"cached_tables: [posts, notes, users]"}
	return p
}

// key gives a table keyed columns, and waits until no sidecar has anything left to do for that.
func (c *cluster) key(table string, k enrolment.Keying) {
	c.Helper()
	keying.Set(c, c.direct(0, "ringside"), map[string]enrolment.Keying{"public." + table: k})
	c.First().MustRun("table", "cache", table, "--wait") // the command has its sidecar read the catalog
	direct := connect(c, c.direct(0, "ringside"))
	defer direct.close()
	direct.await(tabletoken.Of("public."+table).TriggerArguments(k.Sorted()),
		"select t.arguments from pg_class r, lateral ("+pgcatalog.TokenTriggersSQL+") t where r.oid = $1::text::regclass", table)
	// A further epoch has the sidecars read the catalogs, and ends no token.
	epoch := keying.Set(c, c.direct(0, "ringside"), nil)
	c.First().MustRun("table", "cache", table, "--dry-run")
	for _, s := range c.Sidecars {
		rig.Await(c, s.Name+" has the topology", func() bool { return s.Metric("ringside_topology_epoch") >= float64(epoch) })
	}
}

// kept is hit for a result that must not have been lost. A bypass, as on a busy machine, is no loss.
func (r resultReader) kept(rows, sql string, args ...any) {
	r.t.Helper()
	before := r.sidecar.Metric("ringside_sql_result_misses_total")
	r.hit(rows, sql, args...)
	if r.sidecar.Metric("ringside_sql_result_misses_total") != before {
		r.t.Errorf("the result was lost: %s %v", sql, args)
	}
}

// Guards P3 for keyed tables, and that a write leaves the results of other values alone.
func TestAWriteInvalidatesOnlyItsValues(t *testing.T) {
	t.Parallel()
	c := start(t, postsPlan(2, 1))
	c.key("posts", enrolment.Keying{Columns: "tag,author"})
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	r.awaitRoute("by public.posts.author", "select count(*) from posts where author = 1")
	const byTag, all = "select count(*) from posts where tag = $1", "select count(*) from posts"
	direct := connect(t, c.direct(0, "app"))
	current := func() {
		t.Helper()
		r.hit(direct.exec(all), all)
		r.hit(direct.exec(byTag, `t\1`), byTag, `t\1`)
		for author := range 3 {
			r.hit(direct.exec(postsBy, author), postsBy, author)
		}
	}

	// This precedes the TRUNCATE below, which invalidates the table's results again when a poll finds its new file.
	t.Log("the poison that is put early follows a statement's values")
	for author := 60; author < 64; author++ {
		writer.exec("insert into posts values ($1, $2)", author+500, author)
		r.hit("1", postsBy, author)
		r.kept("1", postsBy, max(author-1, 60))
	}

	for _, step := range []struct {
		write string
		wide  bool // it may invalidate other authors' results
	}{
		{`insert into posts values (100, 0, 't\1')`, false},
		{`insert into posts_low values (101, 1, null)`, false},
		{`update posts set author = 2 where author = 1`, false},
		{`update posts set author = null, tag = null where id = 100`, false},
		{`update posts set author = 1 where id = 100`, false},
		{`update posts set author = 9 where false`, false},
		{`begin; savepoint s; delete from posts where id = 1; rollback to s; delete from posts where id = 1; commit`, false},
		{`insert into posts select 1000 + i, 1, 'same' from generate_series(1, 2000) i`, false},
		{`insert into posts select 4000 + i, 3000 - i from generate_series(1, 3000) i where i <> 2991`, true},
		{`insert into posts select 8000 + i, 1500 - i from generate_series(1, 1500) i where i <> 1491`, true},
		{`create table posts_high partition of posts default; insert into posts values (200000, 1)`, true},
		{`update posts set id = 7, author = 2 where id = 200000`, false},
		{`alter table posts alter author type bigint; insert into posts values (102, 1, 't\1')`, true},
		{`insert into posts values (103, 2, 't\1')`, false},
		{`begin; alter table posts rename tag to t; delete from posts where id = 103; alter table posts rename t to tag; commit`, true},
		{`truncate posts_low`, true},
	} {
		t.Log(step.write)
		current()
		r.hit("1", postsBy, 9)
		writer.exec(step.write)
		current()
		if !step.wide {
			r.kept("1", postsBy, 9)
		}
	}

	t.Log("a write through the Redis port, while the table's own token is off")
	const body = "select coalesce(max(body), 'none') from notes where id = $1"
	c.key("notes", enrolment.Keying{Columns: "id", Only: true})
	r.awaitRoute("only its reads by id are cached", "select count(*) from notes")
	r.hit("none", body, 1)
	r.hit("none", body, 2)
	c.First().Want("OK", "SET", "note:1", "set")
	r.hit("set", body, 1)
	r.kept("none", body, 2)
	r.neverHit("select count(*) from notes")

	t.Log("the tables are unkeyed, and taken out")
	c.key("notes", enrolment.Keying{})
	r.hit("1", "select count(*) from notes")
	c.First().MustRun("table", "uncache", "--all", "--wait")
	direct.want("0", "select count(*) from pg_trigger where tgname ~ '^ringside_report_(any_change|.*_values)$'")
}

// Results by value outlast a change that adds no column. No result outlasts a time in which its token was not reported.
func TestWhichResultsOutlastOtherKeyedColumns(t *testing.T) {
	t.Parallel()
	c := start(t, postsPlan(1, 1))
	r := newResultReader(t, c.First(), "app")
	const byID, all = "select count(*) from posts where id = 1", "select count(*) from posts"
	c.key("posts", enrolment.Keying{Columns: "id,author"})
	r.hit("1", byID)
	r.hit("50", all)
	r.hit("1", postsBy, 9)

	c.key("posts", enrolment.Keying{Columns: "author", Only: true})
	r.exec("delete from posts where id = 1")
	r.kept("1", postsBy, 9)
	c.key("posts", enrolment.Keying{Columns: "author"})
	r.kept("1", postsBy, 9)
	r.hit("49", all)
	c.key("posts", enrolment.Keying{Columns: "id,author"})
	r.hit("0", byID)

	t.Log("the sidecar repairs triggers that were off during a write")
	r.hit("1", postsBy, 9)
	c.admin(0, "alter table posts_low disable trigger user; delete from posts where author = 9")
	c.key("posts", enrolment.Keying{Columns: "author"})
	r.hit("0", postsBy, 9)
}

// The sidecars key a table that only other programs write, with no command.
func TestColumnsAreChosenFromTheTraffic(t *testing.T) {
	t.Parallel()
	p := postsPlan(2, 1)
	p.config = "verify_rate: 0"
	c := start(t, p)
	direct, r := connect(t, c.direct(0, "app")), newResultReader(t, c.Sidecars[1], "app")
	posts := 1
	rig.Await(t, "a keyed column", func() bool {
		direct.exec("insert into posts values (0, 1)")
		posts++
		for author := 2; author < 30; author++ {
			r.want("1", postsBy, author)
		}
		return strings.Contains(r.exec("explain (route) "+postsBy, 1), "by public.posts.author")
	})
	r.await(strconv.Itoa(posts), postsBy, 1)
	r.hit(strconv.Itoa(posts), postsBy, 1)
	r.hit("1", postsBy, 9)
	direct.exec("delete from posts where author = 1")
	r.await("0", postsBy, 1)
	r.kept("1", postsBy, 9)
}

// A client that may run scripts can neither read a result nor have one of its own making served.
func TestResultsAreSealed(t *testing.T) {
	t.Parallel()
	c := startServers(t, postsPlan(1, 1), 1)
	s := c.Add().MustStart()
	r := newResultReader(t, s, "app")
	r.exec("insert into notes values (1, 'confidential'), (2, 'for everyone')")
	// The statements have no parameters, since a Parse would leave a third entry, its description.
	const first, second = "select body from notes where id = 1", "select body from notes where id = 2"
	const each = `local k = redis.call('KEYS', 'rs:*result:' .. string.rep('?', 43)); `
	for _, attempt := range []struct{ script, reply string }{
		{`for _, key in ipairs(k) do if redis.call('GET', key):find('confidential') then return -1 end end return #k`, "2"},
		{`redis.call('MSET', k[1], redis.call('GET', k[2]), k[2], redis.call('GET', k[1])) return #k`, "2"},
		{`for _, key in ipairs(k) do redis.call('SETRANGE', key, redis.call('STRLEN', key) - 40, 'forged') end return #k`, "2"},
		// an entry of format 3 with the right stamps
		{`for _, key in ipairs(k) do redis.call('SET', key, 'R\1' .. string.rep('\0', 16) ..
			redis.call('GETRANGE', key, 2, 33) .. 'C\0\0\0\13SELECT 0\0') end return #k`, "2"},
	} {
		r.hit("confidential", first)
		r.hit("for everyone", second)
		s.Want(attempt.reply, "EVAL", each+attempt.script, 1, "any")
		r.want("confidential", first)
		r.want("for everyone", second)
	}
	newResultReader(t, s, "other").wantError("42501", "select * from ringside.result_secret")

	t.Log("a new secret makes the old entries misses")
	r.hit("confidential", first)
	c.admin(0, "update notes set body = 'unreported'; update ringside.result_secret set secret = default")
	r.await("unreported", first)
}

// Promise P11: the results of home tables outlast the outage of another shard, and its return.
func TestHomeResultsOutlastAnotherShard(t *testing.T) {
	t.Parallel()
	p := resultsPlan(2, 2)
	p.config = "verify_rate: 0"
	c := resultsCluster(t, p)
	for shard := range c.shards {
		c.admin(shard, "alter table audit add primary key (what); select ringside.attach('audit', 'what')")
	}
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	const unrecorded = "select count(*) from audit" // it is sharded by its guard alone
	writer.exec("alter table audit add n int")      // all sidecars read the catalogs
	r.hit("0", unrecorded)
	const spares, users = "select count(*) from spare", "select count(*) from users"
	r.hit("0", users)
	r.hit("0", spares)
	r.hit("3", labelCount)

	rig.Must(t, c.shards[1].Kill())
	rig.Await(t, "an error for the sharded table", func() bool { _, err := r.try(users); return err != nil })
	if rows, err := r.try(unrecorded); err == nil {
		t.Errorf("a sharded table without a record is read from the cache: %s", rows)
	}
	r.kept("0", spares)
	writer.exec("insert into labels values (1, 'more')")
	r.hit("4", labelCount)
	newResultReader(t, c.First(), "app").kept("0", spares) // this sidecar has had no snapshot

	rig.Must(t, c.shards[1].Restart(t.Context()))
	rig.Eventually(t, func() error { _, err := r.try(users); return err })
	r.hit("0", users)
	r.kept("0", spares)
}
