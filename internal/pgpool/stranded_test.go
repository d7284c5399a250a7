package pgpool

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestOnlyASidecarWhosePoolTheServerGaveUpHasVanished(t *testing.T) {
	const never = 100
	for name, c := range map[string]struct{ poolUntil, backAt, want int64 }{ // in seconds
		"vanished":                 {30, never, 33},
		"frozen":                   {never, never, never},
		"resumes and reconnects":   {50, 52, never},
		"resumes, and takes turns": {8, never, never},
	} {
		s, second := Stranded{heard: time.Unix(0, 0)}, int64(4)
		for ; second < never; second++ {
			seen := census{Now: time.Unix(second, 0), Clients: 1}
			if second <= c.poolUntil {
				seen.Pooled = 1
			}
			if second >= c.backAt {
				seen.LastStatement = seen.Now
			}
			if s.observe(seen) {
				break
			}
		}
		if second != c.want {
			t.Errorf("%s: vanished at %d, want %d", name, second, c.want)
		}
	}
}

func TestStrandedSessionsAreReportedUntilTheyEnd(t *testing.T) {
	db := newDatabase(t)
	owner, client := newOwner(), connect(t, db.dsn)
	_, err := client.Exec(t.Context(), `select pg_advisory_lock_shared($1::int, $2::int)`, LockOwner, owner+3)
	rig.Must(t, err)
	c := Clients{pool: &Pool{}}
	stranded := func(silent ...suspect) []Stranded {
		_, err := c.pool.stranded.round(t.Context(), db.conn, silent)
		rig.Must(t, err)
		return c.Stranded()
	}
	if got := stranded(suspect{owner, time.Now().Add(-time.Hour)}); len(got) != 0 {
		t.Errorf("of a sidecar that is back: %+v", got)
	}
	stranded(suspect{owner, time.Now()})
	if got := stranded(); len(got) != 1 || got[0].Sessions != 1 || !got[0].MayEnd {
		t.Errorf("after the suspicion: %+v", got)
	}
	_, err = db.conn.Exec(t.Context(), endStrandedSQL, owner)
	rig.Must(t, err)
	rig.Await(t, "no session is stranded", func() bool { return len(stranded()) == 0 })
}
