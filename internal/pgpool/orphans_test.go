package pgpool

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestOrphansAreDueOnlyAfterAnUnbrokenWatch(t *testing.T) {
	for name, c := range map[string]struct{ rounds, absent, want []int64 }{ // in seconds
		"found each time":      {rounds: []int64{0, 2, 4, 5, 6}, want: []int64{5}},
		"has a pool for once":  {rounds: []int64{0, 2, 4, 6, 8, 9}, absent: []int64{2}, want: []int64{9}},
		"the reaper is paused": {rounds: []int64{0, 2, 60, 62, 64, 65}, want: []int64{65}},
	} {
		var r orphanReaper
		var got []int64
		for _, second := range c.rounds {
			owners := []int{1}
			if slices.Contains(c.absent, second) {
				owners = nil
			}
			if len(r.observe(owners, time.Unix(second, 0))) > 0 {
				got = append(got, second)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: due at %v, want %v", name, got, c.want)
		}
	}
}

func TestWhichSessionsAreOrphans(t *testing.T) {
	db := newDatabase(t)
	open := func(class, mark int, sql string) uint32 {
		conn := connect(t, db.dsn)
		_, err := conn.Exec(t.Context(), fmt.Sprintf("select pg_advisory_lock_shared(%d, %d); %s", class, mark, sql))
		rig.Must(t, err)
		return conn.PgConn().PID()
	}
	const live, gone = 1 << slotBits, 2 << slotBits
	open(lockPoolOwner, live, "")
	open(LockOwner, live+1, "")
	open(LockOwner, gone+2, "select pg_advisory_lock(7)")
	orphan := open(LockOwner, gone+3, fmt.Sprintf("select pg_advisory_lock(%d, 3)", LockSlot))

	find := func(silence time.Duration, sidecars int) (pids []uint32) {
		sql := orphansSQL + "select array_agg(pid) from orphan"
		rig.Must(t, db.conn.QueryRow(t.Context(), sql, silence.Seconds(), sidecars).Scan(&pids))
		return pids
	}
	rig.Await(t, "the session waits for its client", func() bool { return slices.Contains(find(0, 1), orphan) })
	if got := find(0, 1); len(got) != 1 {
		t.Errorf("got %v, want only %d, which has neither a pool nor a client's lock", got, orphan)
	}
	if got := find(0, 2); len(got) != 0 {
		t.Errorf("while a live sidecar has no pool: %v", got)
	}
	if got := find(time.Hour, 1); len(got) != 0 {
		t.Errorf("after a recent statement: %v", got)
	}
}
