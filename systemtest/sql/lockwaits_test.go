package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A waitScene is two clients on different sidecars. In their statements {A} and {C} are keys of the home shard, and
// {B} and {D} keys of the other. Only {A} and {B} have rows.
type waitScene struct {
	*cluster
	one, two *client
	keys     *strings.Replacer
}

func (s waitScene) run(c *client, sql string) string {
	s.Helper()
	return c.exec(s.keys.Replace(sql))
}

// block returns when a statement waits for a lock.
func (s waitScene) block(c *client, sql string) func() string {
	answer := tryLater(c, s.keys.Replace(sql))
	awaitLockWait(s.cluster)
	return answer
}

func (s waitScene) fail(c *client, state, sql string) {
	s.Helper()
	c.wantError(state, s.keys.Replace(sql))
}

func (s waitScene) wantAnswer(want string, answer func() string) {
	s.Helper()
	if got := answer(); !strings.Contains(got, want) || (want == "" && got != "") {
		s.Errorf("the statement that has waited got %q, want %q", got, want)
	}
}

const (
	changeA       = "update post set n = n + 1 where id = {A};"
	changeB       = "update post set n = n + 1 where id = {B};"
	readA         = "select n from post where id = {A};"
	readB         = "select n from post where id = {B};"
	beginSnapshot = "begin isolation level repeatable read;"
)

// Guards P10 for waits and snapshots.
func TestWaitsAcrossShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, sidecars: 2, endpoint: []string{"lock_wait: 1s"}, sharded: map[string]string{"post": "id", "tag": "id"},
		schema: `create table post (id bigint primary key, n int not null default 0, slug text unique);
			create table tag (id bigint primary key, name text);
			create table remark (note bigint references notes deferrable initially deferred)`,
	})
	home, other := c.keysOn(0, 1, 2), c.keysOn(1, 1, 2)
	keys := strings.NewReplacer("{A}", fmt.Sprint(home[0]), "{C}", fmt.Sprint(home[1]),
		"{B}", fmt.Sprint(other[0]), "{D}", fmt.Sprint(other[1]))
	for _, test := range []struct {
		name string
		play func(waitScene)
	}{
		{"a cycle without proof", cycleWithoutProof}, // first, since a prepared query keeps a renamed function
		{"the younger of a cycle fails", youngerOfACycleFails},
		{"a cycle through a unique value", cycleThroughAUniqueValue},
		{"long waits are no errors", longWaitsAreNoErrors},
		{"a deferred check waits for lock_wait", deferredCheckIsLimited},
		{"an error frees the locks", anErrorFreesTheLocks},
		{"DDL and LOCK yield", tableLocksYield},
		{"a rewrite has all its locks first", rewriteLocksFirst},
		{"a rewrite without its locks is not repeated", rewriteWithoutItsLocksIsNotRepeated},
		{"status names the head of a chain", statusNamesTheHeadOfAChain},
		{"a migration in a real deadlock", migrationInARealDeadlock},
		{"writers behind a new unique index", writersBehindANewUniqueIndex},
		{"one snapshot", writersHaveOneSnapshot},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := waitScene{c.handle(t), connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app")), keys}
			s.run(s.one, "delete from post; insert into post (id) values ({A}), ({B})")
			test.play(s)
		})
	}
}

// The older one goes on before the victim has sent ROLLBACK.
func youngerOfACycleFails(s waitScene) {
	s.run(s.one, "begin;"+changeA)
	s.run(s.two, "begin;"+changeB)
	older := s.block(s.one, changeB+"commit")
	s.fail(s.two, "40P01", changeA)
	s.wantAnswer("", older)
	s.fail(s.two, "25P02", readA)
	s.two.want("2", "rollback; select sum(n) from post")
}

func cycleThroughAUniqueValue(s waitScene) {
	s.run(s.one, "begin;"+changeA)
	s.run(s.two, "begin; insert into post values ({D}, 0, 'taken')")
	older := s.block(s.one, "insert into post values ({C}, 0, 'taken'); commit")
	s.fail(s.two, "40P01", changeA)
	s.wantAnswer("", older)
}

func longWaitsAreNoErrors(s waitScene) {
	s.run(s.one, "begin;"+changeA+"insert into post values ({C}, 0, 'taken'); lock notes")
	row := s.block(s.two, changeB+changeA)
	value := s.block(connect(s, s.endpoint()), "insert into post values ({D}, 0, 'taken') on conflict (slug) do nothing")
	table := s.block(connect(s, s.endpoint()), "select from notes")
	connect(s, s.direct(0, "postgres")).await("3", "select count(*) from pg_locks where waitstart < now() - interval '2s'")
	s.awaitStatusWith("table_blocked", "table public.notes on shard s1", "rows of public.post on shard s1")

	hasty := connect(s, s.endpoint())
	hasty.exec("set lock_timeout = '500ms'")
	s.fail(hasty, "55P03", fmt.Sprintf("insert into post values (%d, 0, 'taken')", s.keysOn(1, 1000, 1)[0]))

	s.one.exec("commit")
	for _, answer := range []func() string{row, value, table} {
		s.wantAnswer("", answer)
	}
	s.one.want("3|3", "select count(*), sum(n) from post")
}

func deferredCheckIsLimited(s waitScene) {
	s.one.exec("insert into notes values (1)")
	s.one.exec("begin; select from notes for update")
	s.fail(s.two, "40001", "insert into remark values (1);"+changeB)
	s.one.want("0", "delete from notes; commit; select sum(n) from post")
}

func anErrorFreesTheLocks(s waitScene) {
	const lockA, lockB = "select from post where id = {A} for update nowait", "select from post where id = {B} for update nowait"
	for _, failing := range []string{"select 1 / (n - n) from post where id = {A}", "update post set n = 1 / (n - n)"} {
		s.fail(s.one, "22012", "begin;"+changeA+changeB+failing)
		s.run(s.two, lockA+";"+lockB)
		s.fail(s.one, "3B001", "rollback to a")
		s.one.exec("rollback")

		s.fail(s.one, "22012", "begin;"+changeA+"savepoint a; savepoint a;"+changeB+"release a;"+failing)
		s.run(s.two, lockB)
		s.fail(s.two, "55P03", lockA)
		s.one.want("1", "rollback to a; select sum(n) from post")
		s.one.exec("rollback")
	}
}

func tableLocksYield(s waitScene) {
	for _, sql := range []string{"alter table post add note text", "begin; lock post; commit", "truncate post"} {
		s.run(s.one, "begin;"+readB)
		migration := s.block(s.two, sql)
		s.one.want("0", s.keys.Replace(readA))
		s.one.exec("commit")
		s.wantAnswer("", migration)
	}
	s.one.want("0|0", "select count(*), count(note) from post")
}

// A rewrite that is undone and repeated can break logical decoding: see ddl/locks.go.
func rewriteLocksFirst(s waitScene) {
	const newRelations = `select count(*) from pg_locks join pg_stat_activity using (pid)
		where datname = current_database() and usename = 'app' and relation not in (select oid from pg_class)`
	for _, sql := range []string{
		"alter table post add chance float8 default random()",
		"alter table post alter chance type numeric, add unique (id, n)",
		"alter table tag add n int default random(), add foreign key (id, n) references post (id, n)",
		"alter table tag alter n type bigint",
		"alter table tag drop constraint tag_id_n_fkey, add luck float8 default random()",
		"alter table tag add foreign key (id, n) references post (id, n)",
		"alter table tag drop n, alter luck type numeric",
	} {
		s.run(s.one, "begin;"+changeB)
		migration := s.block(s.two, sql)
		rig.Must(s, differ("rewrites on the home shard before "+sql, s.admin(0, newRelations), "0"))
		s.run(s.one, changeA+"commit")
		s.wantAnswer("", migration)
	}
	s.one.exec("alter table tag drop luck; alter table post drop constraint post_id_n_key")
}

func rewriteWithoutItsLocksIsNotRepeated(s waitScene) {
	for shard := range s.shards {
		s.admin(shard, "alter table tag owner to other; grant references, select on post to other")
		defer s.admin(shard, "alter table tag owner to app; revoke all on post from other")
	}
	owner := connect(s, dsn(s.First().Postgres, "other", "app"))
	s.run(s.one, "begin;"+changeB)
	migration := s.block(owner, "alter table tag add luck float8 default random(), add foreign key (id) references post")
	s.run(s.one, changeA+"commit")
	s.wantAnswer("55P03", migration)
}

// The client on s1 waits for the migration, which waits on s2.
func statusNamesTheHeadOfAChain(s waitScene) {
	s.run(s.one, "begin;"+readB)
	migration := s.block(s.two, "begin; lock post; commit")
	reader := s.block(connect(s, s.endpoint()), "select from post where id = {C}")
	s.awaitStatusWith("table public.post on shard s1", "which may itself wait on s2", "table public.post on shard s2")
	s.one.exec("commit")
	s.wantAnswer("", migration)
	s.wantAnswer("", reader)
}

func migrationInARealDeadlock(s waitScene) {
	s.run(s.one, "begin;"+readB)
	s.two.exec("begin; lock notes")
	reader := s.block(s.one, "select from notes; commit")
	s.fail(s.two, "40P01", "alter table post add never text")
	s.wantAnswer("", reader)
}

func writersBehindANewUniqueIndex(s waitScene) {
	s.run(s.one, "insert into tag values ({A}, 'taken')")
	s.run(s.one, "begin; create unique index on tag (name)")
	third := connect(s, s.endpoint())
	s.run(s.two, "begin;"+changeA)
	s.run(third, "begin;"+changeB)
	fresh := s.block(s.two, "insert into tag values ({B}, 'new'); commit")
	duplicate := s.block(third, "insert into tag values ({D}, 'taken'); commit")
	connect(s, s.direct(1, "postgres")).await("2", "select count(*) from pg_locks where not granted")
	s.one.exec("commit")
	s.wantAnswer("", fresh)
	s.wantAnswer("23505", duplicate)
}

func writersHaveOneSnapshot(s waitScene) {
	for _, begin := range []string{beginSnapshot, beginSnapshot + "lock notes; lock tag;", beginSnapshot + "lock notes;"} {
		s.one.exec(begin)
		s.run(s.two, changeA+changeB)
		before := s.run(s.two, readA)
		s.one.want(before, s.keys.Replace("select n + $1 from post where id = {A} -- "+begin), 0)
		s.run(s.two, changeA)
		s.run(s.two, changeB)
		s.one.want(before, s.keys.Replace(readB))
		s.fail(s.one, "40001", changeB)
		s.one.exec("rollback")
	}
	s.run(s.one, "/* ringside: one shard */"+beginSnapshot+"select 1;"+changeB)
	const open = "select count(*) from pg_stat_activity where usename = 'app' and xact_start is not null"
	rig.Must(s, differ("transactions on the home shard", s.admin(0, open), "0"))
	s.fail(s.one, "0A000", readA)
}

func cycleWithoutProof(s waitScene) {
	s.admin(1, "alter function pg_blocking_pids rename to withheld")
	defer s.admin(1, "alter function withheld rename to pg_blocking_pids")
	s.run(s.one, "begin;"+changeA)
	s.run(s.two, "begin;"+changeB)
	older := s.block(s.one, changeB+"commit")
	s.fail(s.two, "40001", changeA)
	s.wantAnswer("", older)
}
