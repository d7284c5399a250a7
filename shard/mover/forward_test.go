package mover

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// Guards P4: a shard that had rows two moves ago names the one that has them now, whether they went by vnode or by shard key.
func TestAFormerOwnerNamesThePresentOne(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t, 1000)
	rig.Soak(t)
	m := r.mover("a", nil)
	r.start(m)
	const byVnode, byKey = "1001", "1002" // of s1
	r.moveVnodes(m, "s1", "s2", vnodeOf(byVnode))
	r.moveVnodes(m, "s2", "s3", vnodeOf(byVnode))
	r.moveKey(m, byKey, "s2")
	r.moveKey(m, byKey, "s3")
	r.moveKey(m, byKey, "")
	for _, c := range []struct{ on, key, want string }{{"s1", byVnode, "s3"}, {"s2", byVnode, "s3"}, {"s2", byKey, "s1"}, {"s3", byKey, "s1"}} {
		_, err := r.sql[c.on].Exec(t.Context(), `insert into events values ($1, 1, 'astray')`, c.key)
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "RS002" || pg.Detail != c.want {
			t.Errorf("key %s on %s: %v, want that it names %s", c.key, c.on, err, c.want)
		}
	}
}

// Parts that are called off together end on one shard at the same time.
func TestForwardingTakesTurns(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 0)
	begin := func(vnode int) pgx.Tx {
		tx, err := rig.Connect(t, r.dsn["s1"]).Begin(t.Context())
		if err == nil {
			_, err = tx.Exec(t.Context(), `update ringside.owner set state = 'moved', moved_to = 's2' where vnode = $1`, vnode)
		}
		if err != nil {
			t.Fatal(err)
		}
		return tx
	}
	r.exec("s1", `select ringside.forward()`)
	first, second := begin(1), begin(2)
	if err := forward(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	pid, ended := int32(second.Conn().PgConn().PID()), make(chan error, 1)
	go func() { ended <- errors.Join(forward(t.Context(), second), second.Commit(t.Context())) }()
	rig.Await(t, "the second transaction waits", func() bool {
		return len(ended) > 0 || r.text("s1", `select (pg_blocking_pids($1) = '{}')::text`, pid) != "true"
	})
	if err := errors.Join(first.Commit(t.Context()), <-ended); err != nil {
		t.Fatal(err)
	}
	if got := r.text("s1", `select ringside.forwarded(1, '') || ' ' || ringside.forwarded(2, '')`); got != "s2 s2" {
		t.Errorf("the two vnodes have gone to %q", got)
	}
}
