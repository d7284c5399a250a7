package mover

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestTheCaptureWaitsForOlderUnguardedWritesOnly(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 0)
	const write = `begin; select from ringside.unguarded_vnode where vnode = 1`
	older := r.endpointTransaction("s1", write)
	s := &side{shard: "s1", conn: rig.Connect(t, r.dsn["s1"])}
	rig.Must(t, s.awaitUnguarded(t.Context(), time.Millisecond)) // an idle transaction holds up no move

	_, err := s.conn.Exec(t.Context(), "select")
	rig.Must(t, err)
	pid, done := int32(s.conn.PgConn().PID()), make(chan error, 1)
	go func() { done <- s.awaitUnguarded(t.Context(), rig.Limit) }()
	started := map[string]bool{}
	rig.Await(t, "the mover has looked several times", func() bool {
		started[r.text("s1", `select coalesce(max(query_start)::text, '') from pg_stat_activity
			where pid = $1 and query ~ 'unguarded_vnode'`, pid)] = true
		return len(started) > 4
	})
	r.endpointTransaction("s1", write)
	if len(done) > 0 {
		t.Fatalf("the mover has not waited: %v", <-done)
	}
	_, err = older.Exec(t.Context(), "commit")
	rig.Must(t, err)
	rig.Within(t, rig.Limit/2, "the mover goes on", func() bool { return len(done) > 0 })
	rig.Must(t, <-done)
}
