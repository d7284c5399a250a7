package sql

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// This file guards P10 for a unique index without the shard key that ringside's role cannot probe: no two shards get
// the same value, since whatever would need the probe is refused.

// unprobedSchema has one table for each way to lose a probe, so that the cases do not disturb each other. All are
// sharded by k, but for member and loose.
var unprobedSchema = func() (sql string) {
	for _, table := range strings.Fields("secured always unmuted lent late muted migrated member loose") {
		sql += fmt.Sprintf(`create table %s (k bigint primary key, mail text unique, n int not null default 0);`, table)
	}
	return sql + `
create table numbered (id serial primary key, k bigint not null);
create table tokens (id uuid primary key default gen_random_uuid(), k bigint not null);
create table parts (k bigint, day int, mail text, primary key (k, day), unique (mail, day)) partition by range (day);
create function pass() returns trigger language plpgsql as 'begin return new; end'`
}()

// forceRowSecurity hides no row from app, and yet applies to ringside's role.
func forceRowSecurity(table string) string {
	return fmt.Sprintf(`alter table %s enable row level security, force row level security;
		drop policy if exists everybody on %[1]s; create policy everybody on %[1]s using (true)`, table)
}

// startUnprobed returns two shards and a plain server. ringside's role has the rights of app, and is no superuser.
func startUnprobed(t *testing.T) uniqueCluster {
	p := plan{sidecars: 2, shards: 2, spares: 1, schema: unprobedSchema, sharded: map[string]string{}}
	for _, table := range strings.Fields("secured always unmuted lent late muted migrated numbered tokens parts") {
		p.sharded[table] = "k"
	}
	for _, table := range strings.Fields("secured always unmuted lent late muted loose") {
		p.keyspaces = append(p.keyspaces,
			fmt.Sprintf(`{ name: %s, pattern: "%[1]s:{k:int}", table: %[1]s, value: row, ttl: 10m }`, table))
	}
	p.defaultLimits, p.config = true, "verify_rate: 0"
	c := start(t, p)
	var pairs []string
	for shard, letter := range "ab" {
		for i, key := range c.keysOn(shard, 1, 4) {
			pairs = append(pairs, fmt.Sprintf(":%c%d", letter, i+1), strconv.FormatInt(key, 10))
		}
	}
	u := uniqueCluster{c, strings.NewReplacer(pairs...)}
	u.onShards(`create role stranger; grant app to ringside; alter role ringside nosuperuser nobypassrls`)
	return u
}

// onShards runs statements as a superuser on both shards, past the sidecars.
func (u uniqueCluster) onShards(sql string) {
	u.Helper()
	for shard := range 2 {
		u.admin(shard, sql)
	}
}

// wantRefusal runs a command that must fail, and say all of some texts.
func (u uniqueCluster) wantRefusal(command string, texts ...string) {
	u.Helper()
	r := u.First().Run(strings.Fields(u.sql(command))...)
	said := strings.Join(strings.Fields(r.Stdout+r.Stderr), " ")
	for _, text := range texts {
		if r.Code == 0 || !strings.Contains(said, text) {
			u.Errorf("%s must fail with %q: %+v", command, text, r)
		}
	}
}

// wantUnprobed runs a statement that must be refused, with the index and the fix, and with no other answer.
func wantUnprobed(c *client, step, index, fix string) {
	c.t.Helper()
	for _, extended := range []bool{false, true} {
		if got := outcome(c, step, extended); !strings.HasPrefix(got, "0A000") || !strings.Contains(got, index) {
			c.t.Fatalf("%s gives %q, want 0A000 for %s", step, got, index)
		}
	}
	if !strings.HasPrefix(step, "copy") {
		if e := c.wantError("0A000", step); !strings.Contains(e.Hint, fix) || !strings.Contains(e.Hint, "--per-shard") {
			c.t.Errorf("%s has the hint %q, want %q and --per-shard", step, e.Hint, fix)
		}
	}
}

func TestAnIndexThatCannotBeProbedIsRefused(t *testing.T) {
	t.Parallel()
	all := startUnprobed(t)
	const before = `create trigger pass before insert on %s for each row execute function pass();`
	const lend = `alter table %s owner to stranger; grant all on %[1]s to app;`
	for _, c := range []lostProbe{
		{"secured", forceRowSecurity("secured"), "bypassrls", `alter table secured no force row level security`},
		{
			"always", fmt.Sprintf(before, "always") + `alter table always enable always trigger pass`,
			"enable it plainly", `drop trigger pass on always`,
		},
		{"unmuted", fmt.Sprintf(before, "unmuted"), "session_replication_role", `drop trigger pass on unmuted`},
		{"lent", fmt.Sprintf(lend, "lent"), "grant stranger to ringside", `alter table lent owner to app`},
		{
			"late", fmt.Sprintf(lend, "late") + `drop trigger ringside_guard_unique on late`,
			"grant stranger to ringside", `alter table late owner to app`,
		},
		{"muted", `alter table muted disable trigger user`, "ringside table shard", ""},
		{"loose", "", "ringside table shard", ""}, // only its keyspace has made it sharded
	} {
		t.Run("writes of "+c.table, func(t *testing.T) { c.test(all.in(t)) })
	}
	t.Run("ids", func(t *testing.T) { testUnprobedIDs(all.in(t)) })
	t.Run("a closed schema", func(t *testing.T) { testClosedSchema(all.in(t)) })
	t.Run("partitions that differ", func(t *testing.T) { testDifferingPartitions(all.in(t)) })
	t.Run("migrations", func(t *testing.T) { testUnprobedMigrations(all.in(t)) })
	t.Run("commands", func(t *testing.T) { testUnprobedCommands(all.in(t)) })
}

// lostProbe is a table whose index of mail cannot be probed after some direct DDL.
type lostProbe struct {
	table, ddl string
	fix        string // a part of what the errors advise
	undo       string // direct DDL; empty: `table shard` brings the probe back
}

func (p lostProbe) test(u uniqueCluster) {
	first, second := connect(u, u.endpoint()), connect(u, dsn(u.Sidecars[1].Postgres, "app", "app"))
	one, index := connect(u, u.direct(2, "app")), "public."+p.table+"_mail_key"
	sql := func(text string) string { return u.sql(strings.ReplaceAll(text, "@", p.table)) }
	likeOne := func(c *client, step string) {
		u.Helper()
		rig.Must(u, differ(step, outcome(c, sql(step), false), outcome(one, sql(step), false)))
	}
	for shard, row := range []string{`(:a1, 'ann')`, `(:b1, 'bob')`} {
		u.admin(shard, sql(`insert into @ values `+row))
		one.exec(sql(`insert into @ values ` + row))
	}
	if p.ddl != "" {
		u.onShards(p.ddl)
	}

	for _, step := range []string{
		`insert into @ values (:b2, 'ann') returning k`,
		`insert into @ values (:a2, 'bob'), (:b2, 'ann')`,
		`insert into @ values (:b2, 'new') on conflict (mail) do nothing`,
		`update @ set mail = 'ann' where k = :b1`,
	} {
		wantUnprobed(second, sql(step), index, p.fix)
	}
	named := index
	if p.table == "secured" {
		named = "row-level security" // PostgreSQL itself takes no COPY there
	}
	wantUnprobed(second, sql("copy @ (k, mail) from stdin csv <:b2,ann\n"), named, p.fix)
	first.exec(`begin; savepoint s`)
	first.wantError("0A000", sql(`insert into @ values (:a2, 'bob')`))
	first.exec(`rollback to s; commit`)
	redis := u.Sidecars[1]
	if got := redis.Try("HSET", sql("@::b2"), "mail", "ann"); !strings.Contains(got, "BADROW") ||
		!strings.Contains(got, index) || !strings.Contains(got, p.fix) {
		u.Errorf("HSET of a duplicate gives %q, want BADROW with %s and %q", got, index, p.fix)
	}
	u.awaitStatusLine(index+" cannot be enforced across shards", true)

	// These need no probe.
	likeOne(first, `update @ set n = n + 1 where k = :b1 returning *`)
	rig.Must(u, differ("HSET of another column", redis.Try("HSET", sql("@::a1"), "n", "5"), "0"))
	one.exec(sql(`update @ set n = 5 where k = :a1`))
	likeOne(first, `select * from @ order by k`)

	if p.undo == "" {
		u.First().MustRun("table", "shard", p.table, "--by", "k", "--wait")
	} else {
		u.onShards(p.undo)
	}
	u.awaitStatusLine(index, false)
	likeOne(second, `insert into @ values (:b2, 'ann')`)
	likeOne(second, `insert into @ values (:b2, 'cy')`)
	likeOne(first, `select * from @ order by k`)
}

// testUnprobedIDs hides the highest id of a table, which the sequence is yet to pass.
func testUnprobedIDs(u uniqueCluster) {
	c := connect(u, u.endpoint())
	u.admin(0, u.sql(`insert into numbered values (1, :a1)`))
	u.onShards(forceRowSecurity("numbered") + ";" + forceRowSecurity("tokens"))
	wantUnprobed(c, u.sql(`insert into numbered (k) values (:b1)`), "public.numbered_pkey", "bypassrls")
	c.exec(u.sql(`insert into tokens (k) values (:a1), (:b1); delete from numbered`))

	u.First().MustRun("table", "unique", "numbered_pkey", "--per-shard")
	c.exec(u.sql(`insert into numbered values (7, :a1), (7, :b1)`))
	u.wantRefusal("table unique numbered_pkey --cluster", "bypassrls")
	u.onShards(`alter table numbered no force row level security; alter table tokens no force row level security`)
}

// testClosedSchema keeps ringside's role from naming the table, on one shard only.
func testClosedSchema(u uniqueCluster) {
	c := connect(u, u.endpoint())
	u.admin(1, `revoke app from ringside; revoke usage on schema public from public`)
	defer u.admin(1, `grant app to ringside; grant usage on schema public to public`)
	for _, key := range []string{":a3", ":b3"} {
		if e := c.wantError("0A000", u.sql(`insert into lent values (`+key+`, 'new')`)); e.Hint == "" {
			u.Errorf("the refusal has no hint: %v", e)
		}
	}
}

// testDifferingPartitions has one value written at the same time into partitions of different names.
func testDifferingPartitions(u uniqueCluster) {
	first, second := connect(u, u.endpoint()), connect(u, dsn(u.Sidecars[1].Postgres, "app", "app"))
	for shard, name := range []string{"parts_a", "parts_b"} {
		u.admin(shard, `set role app; create table `+name+` partition of parts for values from (0) to (10)`)
	}
	u.admin(0, `set role app; create table parts_later partition of parts for values from (10) to (20)`)
	defer u.onShards(`drop table if exists parts_a, parts_b, parts_later`)
	defer first.close() // a failure may leave it in a transaction
	first.exec(u.sql(`insert into parts values (:a1, 11, 'ann')`))
	first.exec(u.sql(`begin; insert into parts values (:a1, 1, 'ann')`))
	second.exec(`set lock_timeout = '100ms'`)
	second.wantError("55P03", u.sql(`insert into parts values (:b1, 1, 'ann')`))
	first.exec(`commit`)
	second.exec(`reset lock_timeout`)
	second.wantError("23505", u.sql(`insert into parts values (:b1, 1, 'ann')`))
}

func testUnprobedMigrations(u uniqueCluster) {
	c := connect(u, u.endpoint())
	for migration, index := range map[string]string{
		forceRowSecurity("migrated"): "public.migrated_mail_key",
		`create trigger pass before insert on migrated for each row execute function pass()`: "public.migrated_mail_key",
		`revoke delete on migrated from app`:                                                 "public.migrated_mail_key",
		`create table child (k bigint primary key references migrated, code text unique);` +
			forceRowSecurity("child"): "public.child_code_key",
	} {
		e := c.wantError("0A000", migration)
		if !strings.Contains(e.Message, index) || !strings.Contains(e.Hint, index+" --per-shard") {
			u.Errorf("%s is refused with %q and the hint %q, want %s in both", migration, e.Message, e.Hint, index)
		}
	}
	c.exec(u.sql(`insert into migrated values (:a1, 'ann')`))
	c.wantError("23505", u.sql(`insert into migrated values (:b1, 'ann')`))

	// A migration is not refused for an older fault, or it could not mend it.
	u.onShards(forceRowSecurity("migrated"))
	c.exec(`alter table migrated add note text; alter index migrated_mail_key rename to migrated_mail`)
	c.exec(`alter table migrated no force row level security`)
	u.First().MustRun("table", "unique", "migrated_mail", "--per-shard")
	c.exec(forceRowSecurity("migrated"))
	c.exec(u.sql(`insert into migrated values (:b1, 'ann'); alter table migrated no force row level security`))
}

func testUnprobedCommands(u uniqueCluster) {
	u.onShards(forceRowSecurity("member"))
	u.wantRefusal("table shard member --by k --wait", "public.member_mail_key", "bypassrls", "--per-shard")
	u.First().MustRun("table", "unique", "public.member_mail_key", "--per-shard")
	u.First().MustRun("table", "shard", "member", "--by", "k", "--wait")
	u.onShards(`alter table member no force row level security`)

	// The role may move the rows of lent, but not probe it.
	u.onShards(`alter table lent owner to stranger; grant all on lent to app;
		grant set on parameter session_replication_role to ringside`)
	for _, command := range []string{
		"shard attach lent", "override set :a1 s2", "move start --vnodes 0-99 --to s2", "move verify",
	} {
		u.wantRefusal(command, "public.lent_mail_key", "grant stranger to ringside")
	}
}

// While one shard has all rows its own index is enough, until a move would give rows to another.
func TestOneShardWithAllRowsNeedsNoProbe(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		spares: 1, schema: unprobedSchema, defaultLimits: true, config: "verify_rate: 0",
		keyspaces: []string{`{ name: member, pattern: "member:{k:int}", table: member, value: row, ttl: 10m }`},
	})
	u, s := uniqueCluster{c, strings.NewReplacer()}, c.First()
	u.onShards(`grant app to ringside; alter role ringside nosuperuser nobypassrls;` + forceRowSecurity("member"))
	s.MustRun("shard", "add", "s2", c.shards[1].DSN(), "--wait")
	s.MustRun("table", "shard", "member", "numbered", "--by", "k", "--wait")
	app := connect(t, c.endpoint())
	app.exec(forceRowSecurity("numbered"))
	app.exec(`insert into member values (1, 'ann'), (2, 'bob'); insert into numbered (k) values (1), (2)`)
	app.exec(`insert into member values (3, 'ann'), (4, 'cy') on conflict (mail) do nothing`)
	app.wantError("23505", `insert into member values (5, 'ann')`)
	rig.Must(t, differ("HSET", s.Try("HSET", "member:6", "mail", "di"), "1"))
	u.wantRefusal("move start", "public.member_mail_key", "bypassrls")
}
