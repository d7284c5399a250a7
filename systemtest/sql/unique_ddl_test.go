package sql

import (
	"strings"

	"ringside/internal/rig"
)

// testNewIndexes makes indexes over duplicates that are on different shards.
func testNewIndexes(u uniqueCluster) {
	c, one := connect(u, u.endpoint()), connect(u, u.direct(3, "app"))
	for _, each := range []*client{c, one} {
		u.empty(each)
		each.exec(u.sql(`insert into people (k, n) values (:a1, 1), (:b1, 2), (:c1, 2)`))
	}
	for _, sql := range []string{
		`create unique index people_n on people (n)`,
		`create unique index people_n on people ((n + 1)) where n > 1`,
		`alter table people add constraint people_n unique (n) deferrable`,
		`alter table people add constraint people_n exclude (n with =)`,
		`create unique index concurrently people_n on people (n)`,
	} {
		want := outcome(one, sql, false)
		if !strings.HasPrefix(want, "23") {
			u.Fatalf("%s: one server gives %s", sql, want)
		}
		rig.Must(u, differ(sql, outcome(c, sql, false), want))
		for shard := range 3 {
			rig.Must(u, differ("what is left of "+sql, u.admin(shard, `select to_regclass('people_n')`), "NULL"))
		}
	}
	one.exec(`drop index people_n`) // it is invalid

	// A writer of another sidecar is routed before the migration commits, and waits for its lock.
	other := u.Sidecars[1]
	writer := connect(u, dsn(other.Postgres, "app", "app"))
	c.exec(u.sql(`insert into teams values (:a1, 'x'); update people set n = 3 where k = :c1`))
	c.exec(`begin; create unique index teams_code on teams (code)`)
	answer := make(chan string, 1)
	go func() { answer <- outcome(writer, u.sql(`insert into teams values (:b1, 'x')`), false) }()
	connect(u, u.direct(1, "postgres")).await("1", `select count(*) from pg_locks where not granted and relation = 'teams'::regclass`)
	c.exec(`savepoint s`)
	c.wantError("23505", u.sql(`insert into teams values (:c1, 'x')`))
	c.exec(`rollback to s; commit`)
	if got := <-answer; !strings.HasPrefix(got, "23505") {
		u.Errorf("the writer that has waited for the migration gets %q", got)
	}

	c.exec(`create unique index concurrently people_n on people (n)`)
	writer.wantError("23505", u.sql(`update people set n = 1 where k = :b1`))
	c.exec(`drop index people_n, teams_code`)

	// A schema tool drops the index of a move, which only the shards of that move have.
	u.admin(0, `create index people_ringside_idx on people (n)`)
	c.exec(`drop index people_ringside_idx`)
	rig.Must(u, differ("the index of a move", u.admin(0, `select to_regclass('people_ringside_idx')`), "NULL"))
}

// testPerShard accepts the weaker rule for one of the indexes of a table, and takes that back.
func testPerShard(u uniqueCluster) {
	c, s := connect(u, u.endpoint()), u.First()
	u.empty(c)
	c.exec(u.sql(`insert into handles (k, name, code) values (:a1, 'ann', 1)`))
	s.MustRun("table", "unique", "handles_twice_key", "--per-shard")
	c.exec(u.sql(`insert into handles (k, name, code) values (:b1, 'bob', 1)`))
	c.wantError("23505", u.sql(`insert into handles (k, name, code) values (:b2, 'cy', 1)`))
	if e := c.wantError("23505", u.sql(`insert into handles (k, name, code) values (:c1, 'ann', 1)`)); e.ConstraintName != "handles_name" {
		u.Errorf("the violation is of %s", e.ConstraintName)
	}
	wantFailure := func(text string, args ...string) {
		u.Helper()
		if r := s.Run(args...); r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, text) {
			u.Fatalf("%v must fail with %q: %+v", args, text, r)
		}
	}
	wantFailure("rows on s1 and s2 conflict in (twice)=(2)", "table", "unique", "handles_twice_key", "--cluster")
	wantFailure("no sharded table has", "table", "unique", "people_pkey", "--per-shard")
	c.exec(u.sql(`update handles set code = 2 where k = :b1`))
	s.MustRun("table", "unique", "public.handles_twice_key", "--cluster")
	c.wantError("23505", u.sql(`update handles set code = 1 where k = :b1`))

	s.MustRun("move", "verify")
	u.admin(2, u.sql(`insert into handles (k, name) values (:c1, 'BOB')`)) // past the sidecars
	wantFailure("public.handles_name does not hold: rows on s2 and s3", "move", "verify")
}

// testCopiesOfMoves plants what a move leaves: older versions of a row, on shards that do not own it.
func testCopiesOfMoves(u uniqueCluster) {
	c := connect(u, u.endpoint())
	u.empty(c)
	c.exec(u.sql(`insert into people values (:a1, 'new'), (:c1, 'held')`))
	u.admin(2, u.sql(`set ringside.mover = on; insert into people values (:a1, 'old')`))
	defer u.admin(2, u.sql(`set ringside.mover = on; delete from people where k = :a1`))
	c.exec(u.sql(`update people set email = 'newer' where k = :a1`))
	c.wantError("23505", u.sql(`update people set email = 'held' where k = :a1`))
	c.want(u.sql(":b1"), u.sql(`insert into people values (:b1, 'old') on conflict (email) do update set n = 1 returning k`))
	rig.Must(u, differ("the copy", u.admin(2, u.sql(`select email from people where k = :a1`)), "old"))
}

// testLackingRight takes from ringside's role what it needs to try rows in a table that has a BEFORE trigger.
func testLackingRight(u uniqueCluster) {
	c := connect(u, u.endpoint())
	u.empty(c)
	c.exec(u.sql(`insert into logins values (:b1, 'bob')`))
	u.admin(1, `grant app to ringside; alter role ringside nosuperuser`)
	u.awaitStatusLine("public.logins_name_key cannot be enforced across shards", true)
	u.awaitStatusLine("grant set on parameter session_replication_role to ringside", true)
	c.wantError("0A000", u.sql(`insert into logins values (:a1, 'ann')`))
	c.exec(u.sql(`insert into people values (:b1, 'x')`))
	c.wantError("23505", u.sql(`insert into people values (:a1, 'x')`))
	c.wantError("0A000", `create unique index on logins (upper(name))`)
	u.admin(1, `grant set on parameter session_replication_role to ringside`)
	u.awaitStatusLine("cannot be enforced across shards", false)
	c.wantError("23505", u.sql(`insert into logins values (:c1, 'BOB')`))
}
