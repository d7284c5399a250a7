package pgpool

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestOnlyASuspectThatStaysSilentIsFrozen(t *testing.T) {
	heardAt := func(second int) []suspect { return []suspect{{Owner: 7, Heard: time.Unix(int64(second), 0)}} }
	steady := []int{0, 1, 2, 3, 4, 5, 6, 7}
	for _, c := range []struct {
		name     string
		rounds   []int // in seconds, like want
		suspects func(second int) []suspect
		want     []int
	}{
		{"frozen", steady, func(int) []suspect { return heardAt(0) }, []int{3, 6}},
		{"slow", steady, func(s int) []suspect { return heardAt(s / 3) }, nil},
		{"back after a pause of the server", steady, func(s int) []suspect { return heardAt(0)[min(s, 1):] }, nil},
		{"the reaper is paused", []int{0, 2, 60, 61}, func(int) []suspect { return heardAt(0) }, []int{61}},
	} {
		var r reaper
		var got []int
		for _, second := range c.rounds {
			for range r.observe(c.suspects(second), time.Unix(int64(second), 0)) {
				got = append(got, second)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: frozen at %v, want %v", c.name, got, c.want)
		}
	}
}

// A role that cannot see what a session waits for might end a commit that the standby lacks.
func TestOnlySessionsThatTheRoleCanSeeAreReaped(t *testing.T) {
	db := newDatabase(t)
	db.exec(`create role reaped login; create role reaping login in role pg_signal_backend`)
	defer db.exec(`reset role; drop role reaped, reaping`)
	client := connect(t, db.dsn+"&user=reaped")
	pool, owner := connect(t, db.dsn+"&user=reaping"), newOwner()
	_, err := client.Exec(t.Context(), fmt.Sprintf(`begin; select pg_advisory_lock_shared(%d, %d)`, LockOwner, owner+3))
	if err == nil {
		_, err = pool.Exec(t.Context(), `select pg_advisory_lock_shared($1::int, $2::int)`, lockPoolOwner, owner)
	}
	if err != nil {
		t.Fatal(err)
	}
	for want, grant := range []string{"", "grant pg_monitor to reaping;"} {
		db.exec(`reset role;` + grant + `set role reaping`)
		var ended, left int
		err := db.conn.QueryRow(t.Context(), reapSQL, 0, owner, goneAfter.Seconds()).Scan(&ended, &left)
		if err != nil || ended != want || left != 1-want {
			t.Fatalf("after %q: %d ended, %d left, %v", grant, ended, left, err)
		}
	}
}

func TestIdleSessionsAreCountedAndEndedOnlyOnceTheirSidecarIsGone(t *testing.T) {
	db := newDatabase(t)
	owner := newOwner()
	for class, key := range map[int]int{LockOwner: owner + 3, lockPoolOwner: owner} {
		_, err := connect(t, db.dsn).Exec(t.Context(), `select pg_advisory_lock_shared($1::int, $2::int)`, class, key)
		rig.Must(t, err)
	}
	c := Clients{pool: &Pool{}}
	stranded := func(silent ...suspect) []Stranded {
		rig.Must(t, c.pool.stranded.recount(t.Context(), db.conn, silent))
		return c.Stranded()
	}
	if got := stranded(suspect{owner, time.Now().Add(-time.Hour)}); len(got) != 0 {
		t.Errorf("of a sidecar that is back: %+v", got)
	}
	stranded(suspect{owner, time.Now()})
	for want, gone := range []time.Duration{time.Hour, 0} {
		if got := stranded(); len(got) != 1 || got[0].Sessions != 1 || !got[0].MayEnd {
			t.Errorf("stranded: %+v", got)
		}
		var ended int
		rig.Must(t, db.conn.QueryRow(t.Context(), reapSQL, 0, owner, gone.Seconds()).Scan(&ended, nil))
		if ended != want {
			t.Errorf("gone after %v: %d ended", gone, ended)
		}
	}
	rig.Await(t, "no session is stranded", func() bool { return len(stranded()) == 0 })
}
