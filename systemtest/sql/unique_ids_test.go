package sql

import (
	"fmt"
	"strings"

	"ringside/internal/rig"
)

// testDrawnIDs guards the ids that go without a probe, because a sidecar has drawn them.
func testDrawnIDs(u uniqueCluster) {
	drawer, blocker := connect(u, u.endpoint()), connect(u, u.direct(0, "app"))
	giver := connect(u, dsn(u.Sidecars[1].Postgres, "app", "app"))
	u.empty(drawer)
	drawer.exec(u.sql(`insert into people values (:a1), (:b1), (:c1)`))

	// The drawer's first row waits for the blocker's, so that the id of its second one is drawn and not written.
	const insert = `insert into posts (k) values (:a1), (:a1)`
	for i, before := range []string{
		``, `begin`, `begin isolation level repeatable read`, `begin; update people set n = 1 where k = :c1`,
		`begin; select from people where k = :c1`,
	} {
		for j, conflicts := range []bool{true, false} {
			first := 10_000 * (1 + 2*i + j)
			drawer.exec(fmt.Sprintf(u.sql(`select setval('posts_id_seq', %d)`), first-2))
			drawer.exec(u.sql(`insert into posts (k) values (:a1)`))
			blocker.exec(fmt.Sprintf(u.sql(`begin; insert into posts (id, k) values (%d, :a1)`), first))
			drawer.exec(u.sql(before))
			answer := make(chan string, 1)
			go func() { answer <- outcome(drawer, u.sql(insert), i%2 == 0) }()
			rig.Await(u, "the drawer waits for the blocker", func() bool {
				return u.admin(0, `select count(*) from pg_stat_activity where wait_event = 'transactionid'`) != "0"
			})
			giver.exec(fmt.Sprintf(u.sql(`insert into posts (id, k) values (%d, :b1)`), first+1+j))
			blocker.exec(`rollback`)
			got := <-answer
			if before != "" {
				rig.Must(u, differ("an insert without a probe", got, "INSERT 0 2\nT"))
				got = outcome(drawer, `commit`, false)
			}
			if strings.Contains(got, "23505 public.posts posts_pkey") != conflicts || !strings.HasSuffix(got, "I") {
				u.Fatalf("after %q the drawer gets %q; the ids conflict: %v", before, got, conflicts)
			}
			drawer.want(fmt.Sprint(1+2*j), `select count(*) from posts where id >= $1`, first)
		}
	}

	// No sidecar sees the setval.
	drawer.exec(`select setval('posts_id_seq', 1000000)`)
	drawer.want("1000001", u.sql(`insert into posts (k) values (:c1) returning id`))
	giver.want("1000002", u.sql(`insert into posts (k) values (:b1) returning id`))
	blocker.exec(`select setval('posts_id_seq', 1000001)`)
	drawer.wantError("23505", u.sql(`insert into posts (k) values (:a1)`))
}
