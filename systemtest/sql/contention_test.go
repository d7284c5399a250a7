package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

// kinds is a reference table, prices a home table, and the others are sharded by author.
const contentionSchema = `
create table kinds (id int primary key, n int not null default 0);
create table prices (n int primary key);
create table posts (id bigint primary key, author int not null, kind int, n int not null default 0);
create table purses (author int primary key, seen timestamptz default now(), local timestamp);
create table secrets (author int primary key, n int not null default 0);
create view all_kinds as select * from kinds;
create function "kinds for update"() returns int language sql as 'select id from kinds for update';
create function "kinds for no key update"() returns int language sql as 'select id from kinds for no key update';
create function lock_kinds() returns void language plpgsql as $$ begin execute 'lock table kinds'; end $$;
create function lock_posts() returns void language plpgsql as $$ begin lock posts in share mode; end $$;
create function run(sql text) returns void language plpgsql as $$ begin execute sql; end $$;
alter table secrets enable row level security;
create policy reading on secrets for select using (author % 2 = 0);
create policy writing on secrets for update using (true);
grant select, update on secrets to other;
grant select, delete on posts, prices to other`

// A contention has a client of the SQL port. In its statements $a and $b are shard keys on s1 and s2, which have the
// posts 1 and 2.
type contention struct {
	*cluster
	port  *client
	addr  string // of the SQL port
	keys  *strings.Replacer
	scale int // of the repetitions
}

func (c contention) connect() *client { return connect(c, dsn(c.addr, "app", "app")) }

func (c contention) exec(sql string) string {
	c.Helper()
	return c.port.exec(c.keys.Replace(sql))
}

// blocked returns once a client's statement waits for a row on a shard. The function waits for its result.
func (c contention) blocked(by *client, shard int, sql string) func() (string, error) {
	c.Helper()
	var group errgroup.Group
	var rows string
	group.Go(func() (err error) {
		rows, err = by.try(c.keys.Replace(sql))
		return err
	})
	c.Cleanup(func() { _ = group.Wait() }) // the test has reported what went wrong
	direct := connect(c, c.direct(shard, "ringside"))
	defer direct.close()
	direct.await("t", "select count(*) > 0 from pg_locks where not granted and locktype = 'transactionid'")
	return func() (string, error) {
		err := group.Wait()
		return rows, err
	}
}

// gives fails unless a statement that was blocked ends with these rows.
func (c contention) gives(want string, result func() (string, error)) {
	c.Helper()
	rows, err := result()
	rig.Must(c, err)
	rig.Must(c, differ("the blocked statement", rows, want))
}

// repeat has four clients each send some statements so many times.
func (c contention) repeat(times int, statements ...string) {
	c.Helper()
	var group errgroup.Group
	for range 4 {
		client := c.connect()
		group.Go(func() error {
			defer client.close()
			for i := range times * len(statements) {
				sql := statements[i%len(statements)]
				if _, err := client.try(c.keys.Replace(sql)); err != nil {
					return fmt.Errorf("%s: %w", sql, err)
				}
			}
			return nil
		})
	}
	rig.Must(c, group.Wait())
}

// Promise P10, for statements that meet other transactions.
func TestStatementsUnderContention(t *testing.T) {
	t.Parallel()
	all := start(t, plan{
		shards: 2, schema: contentionSchema, config: "invalidation: off",
		sharded: map[string]string{"posts": "author", "purses": "author", "secrets": "author"},
	})
	all.First().MustRun("table", "reference", "kinds", "--wait")
	connect(t, all.endpoint()).exec(`alter table posts add foreign key (kind) references kinds on delete cascade;
		insert into prices values (0)`)
	plain := all.First().Postgres
	inconsistent := addSidecar(all, func(s *rig.Sidecar) { s.MustStart() }, "consistent_reads: false").Postgres
	keys := strings.NewReplacer("$a", fmt.Sprint(all.keysOn(0, 1, 1)[0]), "$b", fmt.Sprint(all.keysOn(1, 1, 1)[0]))
	run := func(name, addr string, test func(contention)) {
		t.Run(name, func(t *testing.T) {
			c := contention{cluster: all.handle(t), addr: addr, keys: keys, scale: rig.Size(1, 10)}
			c.port = c.connect()
			c.exec(`delete from posts; delete from purses; delete from kinds; insert into kinds values (1), (2);
				insert into posts (id, author, n) values (1, $a, 1000), (2, $b, 1000)`)
			test(c)
		})
	}
	for suffix, addr := range map[string]string{"": plain, ", without consistent_reads": inconsistent} {
		run("a statement locks shard by shard"+suffix, addr, locksShardByShard)
		run("equal writes do not deadlock"+suffix, addr, equalWritesDoNotDeadlock)
		run("a staged write is repeated"+suffix, addr, repeatsStagedWrite)
	}
	run("a write of one row goes to all shards at once", plain, writesOneRowAtOnce)
	run("a role that may not lock rows deletes them", plain, deletesWithoutRightToLock)
	run("a write of a home table lets the holder of its row commit", plain, homeWriteLetsHolderCommit)
	run("code does not lock on one shard only", plain, refusesLocksOfCode)
	run("equal inserts do not deadlock", plain, equalInsertsDoNotDeadlock)
	run("a locked parent gets no child", plain, lockedParentGetsNoChild)
	run("a lock on a parent meets its children", plain, parentLockMeetsChildren)
	run("a parent yields to its children", plain, parentYieldsToChildren)
	run("a cascade waits with its parent locked", plain, cascadeKeepsParent)
	run("parents and children take turns", plain, parentsAndChildrenTakeTurns)
	run("rows of the transaction are not older than now", plain, freshRowsAreNotOld)
	run("a move", plain, statementsBesideMove)
}

func locksShardByShard(c contention) {
	other := c.connect()
	for _, sql := range []string{
		"update posts set n = n + 1 where id in (1, 2)",
		"update posts set n = n + 1 where author in ($b, $a) returning id",
		"update posts set n = n + (select count(*) from prices)",
		"update posts set n = n + 1 where exists (select from prices p where p.n <= posts.n)",
		"delete from posts",
		"merge into posts using (values (1), (2)) v (id) on v.id = posts.id when matched then update set n = 0",
		"select id from posts for update",
		"select id from posts where random() < 2 order by id for update",
		"select * from (select id::text from posts for update) p order by 1",
	} {
		c.exec("begin; update posts set n = 1 where author = $a")
		result := c.blocked(other, 0, "begin; "+sql+"; rollback")
		if _, err := c.port.try(c.keys.Replace("select from posts where author = $b for update nowait")); err != nil {
			c.Errorf("while %s waits on s1: %v", sql, err)
		}
		c.exec("rollback")
		c.gives("", result)
	}
}

func equalWritesDoNotDeadlock(c contention) {
	times := 5 * c.scale
	c.repeat(times, "update posts set n = n + 1 where id in (1, 2)")
	c.port.want(fmt.Sprint(1000+4*times), "select distinct n from posts")
}

func writesOneRowAtOnce(c contention) {
	other, away := c.connect(), connect(c, c.direct(1, "ringside"))
	for _, sql := range []string{"update posts set n = 2 where id = 1", "delete from posts where id in (1)"} {
		c.exec("begin; update posts set n = 1 where author = $a")
		result := c.blocked(other, 0, sql)
		away.await("1", "select count(*) from pg_locks where relation = 'posts'::regclass and mode = 'RowExclusiveLock'")
		c.exec("rollback")
		c.gives("", result)
	}
}

func deletesWithoutRightToLock(c contention) {
	other := connect(c, dsn(c.addr, "other", "app"))
	other.exec("begin; delete from posts where n < 0")
	c.exec("begin; update posts set n = -1 where author = $b")
	result := c.blocked(other, 1, "delete from posts where exists (select from prices p where p.n <= posts.n) returning id")
	c.exec("commit")
	c.gives("1", result)
}

func homeWriteLetsHolderCommit(c contention) {
	c.exec("begin; update prices set n = 0; update posts set n = 0")
	result := c.blocked(c.connect(), 0, "update prices set n = n * (select count(*) from posts) returning n")
	c.exec("commit")
	c.gives("0", result)
}

func equalInsertsDoNotDeadlock(c contention) {
	c.exec("begin; insert into purses values ($a)")
	result := c.blocked(c.connect(), 0, "insert into purses values ($a), ($b)")
	c.exec("insert into purses values ($b); commit")
	if _, err := result(); sqlState(err) != "23505" {
		c.Errorf("the second INSERT: got %v, want 23505", err)
	}
}

func repeatsStagedWrite(c contention) {
	times := 3 * c.scale
	for _, sql := range []string{
		"update posts set n = n - 1 where author = $b and exists (select from prices p where p.n <= posts.n)",
		"update posts set n = n - 1 where exists (select from prices p where p.n <= posts.n)",
		`with u as (update posts set n = n - 1 where exists (select from prices p where p.n <= posts.n) returning n)
			select count(*) from u`,
		"update kinds set n = n + 1 where id = 1 and exists (select from posts p where p.n > kinds.n)",
	} {
		c.repeat(times, "begin; select from prices", sql, "commit")
	}
	c.port.want(fmt.Sprintf("%d\n%d", 1000-8*times, 1000-12*times), "select n from posts order by id")
	connect(c, c.direct(1, "app")).want(fmt.Sprint(4*times), "select sum(n) from kinds")
}

func lockedParentGetsNoChild(c contention) {
	away := connect(c, c.direct(1, "app"))
	c.exec("update posts set kind = 1 where id = 1")
	for sql, want := range map[string]string{
		"select * from kinds where id = 1 for update":                                           "1|0",
		"select from kinds k order by id limit 1 for update of k skip locked":                   "",
		"select k.id from kinds k join prices p on p.n + 1 = k.id for update":                   "1",
		"select k.id from posts p join kinds k on k.id = p.kind where p.author = $a for update": "1",
		"select count(*) from (select from kinds where id = 1 for update) k":                    "1",
		"with k as (select id from kinds where id = 1 for update) select * from k":              "1",
		"update kinds set n = 5 where id in (select id from kinds where id = 1 for update)":     "",
	} {
		rig.Must(c, differ(sql, c.exec("begin; "+sql), want))
		rig.Must(c, differ("unlocked after "+sql, away.exec("select id from kinds for key share skip locked"), "2"))
		c.exec("rollback")
	}
	c.exec("begin; lock kinds in exclusive mode")
	away.wantError("55P03", "begin; lock kinds in row share mode nowait")
	c.exec("rollback")
	c.port.wantError("0A000", "do 'begin lock kinds; end'")
	c.port.wantError("0A000", "select lock_kinds()")
	for _, sql := range []string{
		"declare k cursor for select from kinds for update", "select from all_kinds for update",
		"do 'begin perform from kinds for update; end'", `select "kinds for update"()`,
		"do $$ begin execute format('select from kinds where id = %L for update', 1); end $$",
	} {
		c.port.wantError("0A000", "begin; "+sql)
		c.exec("rollback; begin; " + strings.Replace(sql, "for update", "for no key update", 1) + "; rollback")
	}

	c.exec("begin")
	c.port.want("2", "select id from kinds where id = $1 for update", 2)
	result := c.blocked(c.connect(), 1, "insert into posts values (3, $b, 2)")
	c.exec("delete from kinds where id = 2; commit")
	if _, err := result(); sqlState(err) != "23503" {
		c.Errorf("the child of a deleted parent: got %v, want 23503", err)
	}
}

func refusesLocksOfCode(c contention) {
	const assembled = "do $$ begin execute 'select from ' || quote_ident('%s') || ' for update'; end $$"
	for sql, want := range map[string]string{
		"select lock_posts()":                          "0A000",
		"do 'begin lock posts in exclusive mode; end'": "0A000",
		"select run('lock table ' || 'posts')":         "0A000",
		"select run('select from kinds for update')":   "0A000",
		fmt.Sprintf(assembled, "kinds"):                "0A000",

		"select from kinds for share; " + fmt.Sprintf(assembled, "kinds"):  "0A000",
		"select from kinds for share; " + fmt.Sprintf(assembled, "prices"): "",

		"lock posts; select run('lock posts')":       "",
		"select run('lock prices')":                  "",
		"select run('lock kinds in share mode')":     "",
		"select run('select from kinds for share')":  "",
		"/* ringside: key=$b */ select lock_posts()": "",
	} {
		c.exec("begin")
		if _, err := c.port.try(c.keys.Replace(sql)); sqlState(err) != want {
			c.Errorf("%s: got %v, want %q", sql, err, want)
		}
		c.exec("rollback")
	}
	c.port.wantError("0A000", "select run($1)", "lock posts")
	c.port.wantError("0A000", "select run($1)", "select from kinds for update")
}

func parentLockMeetsChildren(c contention) {
	other := c.connect()
	c.exec("begin; insert into posts values (3, $b, 1)")
	other.want("1", "select id from kinds where id = 1 for no key update nowait")
	other.wantError("55P03", "select id from kinds where id = 1 for update nowait")
	other.wantError("55P03", "set local lock_timeout = 50; delete from kinds where id = 1")
	other.want("2", "begin; select id from kinds order by id limit 1 for update skip locked")
	c.exec("insert into posts values (4, $a, 1)")
}

func parentYieldsToChildren(c contention) {
	for i, sql := range []string{"select id from kinds where id = 1 for update", "delete from kinds where id = 1 returning id"} {
		other := c.connect()
		other.exec(c.keys.Replace("begin; update posts set n = n + 1 where id < 3"))
		c.exec(fmt.Sprintf("begin; insert into posts values (%d, $b, 1)", 10+i))
		result := c.blocked(other, 1, sql)
		c.exec(fmt.Sprintf("insert into posts values (%d, $a, 1); commit", 20+i))
		c.gives("1", result)
		other.exec("commit")
	}
	c.port.want("1|1002\n2|1002", "select id, n from posts order by id")
}

func cascadeKeepsParent(c contention) {
	other := c.connect()
	c.exec("update posts set kind = 1")
	c.exec("begin; update posts set n = 0 where author = $b")
	other.wantError("55P03", "set local lock_timeout = 100; delete from kinds")
	result := c.blocked(other, 1, "delete from kinds")
	connect(c, c.direct(1, "ringside")).await("1", "select count(*) from pg_locks where waitstart < now() - interval '0.1s'")
	c.port.want("", "select id from kinds for share skip locked")
	c.exec("commit")
	c.gives("", result)
}

func parentsAndChildrenTakeTurns(c contention) {
	const child = "insert into posts values (random() * 1e18, "
	times := 3 * c.scale
	c.repeat(times,
		"begin", child+"$b, 1)", child+"$a, 1)", "commit",
		"begin", "select from kinds where id = 1 for update", "update kinds set n = n + 1 where id = 1", "commit",
		"begin", child+"$a, 1)", child+"$b, 1)", "commit",
		"begin", "delete from kinds where id = 1", "rollback")
	c.port.want(fmt.Sprintf("%d|%d", 4*times, 16*times),
		"select k.n, count(*) from kinds k join posts p on p.kind = k.id group by 1")
}

func freshRowsAreNotOld(c contention) {
	const both = "select v, now(), localtimestamp from unnest(array[$a, $b]) v"
	for _, first := range []string{"$a", "$b"} {
		for _, write := range []string{
			"insert into purses values ($b, now(), now()); insert into purses values ($a, default, now())",
			"insert into purses values ($a), ($b); update purses set seen = now(), local = now()",
			"insert into purses values ($a), ($b); update purses set seen = now(), local = now() from prices",
			"insert into purses " + both,
			"insert into purses select author, current_timestamp, now() from posts",
			"insert into purses select v, now(), now() from posts, unnest(array[$a, $b]) v where author = $b",
		} {
			c.exec("begin; select from posts where author = " + first)
			c.exec(write)
			for sql, want := range map[string]string{
				"delete from purses where seen <> now() or local <> localtimestamp returning 1":      "",
				"delete from purses where seen <> now() and exists (select from prices) returning 1": "",
				"select 1 from purses where author = $b and seen = now()":                            "1",
				"select sum(1) filter (where seen = now()) from purses":                              "2",
				"select count(*) from purses, prices where seen = now()":                             "2",
				"select count(*) from (select now() from purses group by 1) times":                   "1",
			} {
				if got := c.exec(sql); got != want {
					c.Fatalf("%s first; %s; %s: got %q, want %q", first, write, sql, got, want)
				}
			}
			c.exec("rollback")
		}
	}
	var batch pgx.Batch
	for _, sql := range []string{
		"insert into purses values ($b)", "insert into purses values ($a)", "delete from purses where seen <> now()",
	} {
		batch.Queue(c.keys.Replace(sql))
	}
	rig.Must(c, c.port.SendBatch(c.Context(), &batch).Close())
	c.exec("update purses set seen = now()")
	c.port.want("2|1", "select count(*), count(distinct seen) from purses")
}

func statementsBesideMove(c contention) {
	c.exec("insert into secrets select generate_series(1, 40); insert into users select generate_series(1, 400)")
	other, report := connect(c, dsn(c.addr, "other", "app")), c.connect()
	other.exec("update secrets set n = 1")
	report.want("40", "begin isolation level repeatable read read only; select sum(n) from secrets")

	blocker := connect(c, c.direct(1, "app"))
	blocker.exec("begin; lock users in share mode")
	c.First().MustRun("move", "start", "--vnodes", "0-8191", "--to", "s2")
	blocker.await("t", "select count(*) > 0 from pg_locks where not granted")
	if _, err := other.try("update secrets set n = 2"); sqlState(err) != "0A000" {
		c.Errorf("a write that reads no column, under row security: got %v, want 0A000", err)
	}
	c.exec("update secrets set n = 3") // the policies do not apply to the owner
	other.exec("update secrets set n = n + 1")
	c.port.want("140", "select sum(n) from secrets")
	blocker.exec("rollback")

	connect(c, c.direct(0, "app")).await("0", "select count(*) from users where ringside.vnode(id::text) < 8192")
	if failure := report.wantError("40001", "select sum(n) from secrets"); !strings.Contains(failure.Message, "snapshot") {
		c.Errorf("the report has run out of time instead of failing at once: %v", failure)
	}
}
