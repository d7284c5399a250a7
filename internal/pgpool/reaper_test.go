package pgpool

import (
	"fmt"
	"slices"
	"testing"
	"time"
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
		err := db.conn.QueryRow(t.Context(), reapSQL, 0, owner).Scan(&ended, &left)
		if err != nil || ended != want || left != 1-want {
			t.Fatalf("after %q: %d ended, %d left, %v", grant, ended, left, err)
		}
	}
}
