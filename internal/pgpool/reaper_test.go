package pgpool

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestOnlyASidecarWhoseClaimsStandStillIsFrozen(t *testing.T) {
	still := claim{pid: 1, owner: 7}
	running := func(owner, second int) claim {
		return claim{pid: 2, owner: owner, age: time.Duration(second) * time.Second}
	}
	steady := []int{0, 2, 4, 5, 6, 7, 9, 11, 12}
	for _, c := range []struct {
		name     string
		censuses []int // in seconds, like want
		claims   func(second int) []claim
		want     []int
	}{
		{"frozen", steady, func(s int) []claim { return []claim{still, running(8, s)} }, []int{6, 12}},
		{"an old claim beside a new one", steady, func(s int) []claim { return []claim{running(7, s), still} }, nil},
		{"a build that marks no sessions", steady, func(int) []claim { return []claim{{pid: 1}} }, nil},
		{"slow", steady, func(s int) []claim { return []claim{running(7, s/5)} }, nil},
		{"without a session", steady, func(s int) []claim { return []claim{still}[min(s, 1):] }, nil},
		{"the observer is paused", []int{0, 2, 60, 62, 64}, func(int) []claim { return []claim{still} }, []int{64}},
	} {
		var r reaper
		var got []int
		for _, second := range c.censuses {
			for range r.observe(c.claims(second), time.Unix(int64(second), 0)) {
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
	db.exec(`create role reaped login; create role reaping in role pg_signal_backend`)
	defer db.exec(`reset role; drop role reaped, reaping`)
	client := connect(t, db.dsn+"&user=reaped")
	_, err := client.Exec(t.Context(), fmt.Sprintf(`begin; select pg_advisory_lock_shared(%d, 7)`, LockOwner))
	if err != nil {
		t.Fatal(err)
	}
	for want, grant := range []string{"", "grant pg_monitor to reaping;"} {
		db.exec(`reset role;` + grant + `set role reaping`)
		var ended, left int
		err := db.conn.QueryRow(t.Context(), reapSQL, 7, 0, 0).Scan(&ended, &left)
		if err != nil || ended != want || left != 1-want {
			t.Fatalf("after %q: %d ended, %d left, %v", grant, ended, left, err)
		}
	}
}
