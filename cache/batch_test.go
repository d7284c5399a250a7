package cache

import (
	"errors"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestDueEntries(t *testing.T) {
	const y, n = true, false
	begins := []bool{y, n, y, y, n} // rows of two entries, one and two
	for _, c := range []struct {
		done []bool
		want []int
	}{
		{[]bool{n, n, n, n, n}, []int{0, 2, 3}},
		{[]bool{n, n, y, y, n}, []int{0, 4}},
		{[]bool{y, n, y, y, y}, []int{1}},
		{[]bool{y, y, y, y, y}, nil},
	} {
		if got := dueEntries(begins, c.done); !slices.Equal(got, c.want) {
			t.Errorf("after %v: %v, want %v", c.done, got, c.want)
		}
	}
}

// Guards P3: a server that fails after the commit leaves only the rows that have an entry on it, and of those the later
// entries keep their poison.
func TestAFailingServerHoldsUpOnlyItsRows(t *testing.T) {
	failing, working := rig.Redis(t), rig.Redis(t)
	s := newSidecar(t, testConfig(), failing, working)
	held := []Ref{{Server: "c1", Name: "rs:1.0:a"}, {Server: "c2", Name: "rs:2.0:a"}}
	free := []Ref{{Server: "c2", Name: "rs:1.0:b"}, {Server: "c2", Name: "rs:2.0:b"}}
	intent := s.BeginWrite(ctxb, held)
	intent.Add(free)
	if err := errors.Join(intent.Poison(), failing.Kill()); err != nil {
		t.Fatal(err)
	}
	s.cfg.CleanTimeout = 2 * time.Second
	if left, ok := errors.AsType[*CleanError](intent.Finish(nil)); !ok || !slices.Equal(left.Refs, held) {
		t.Errorf("left: %v", left)
	}
	names, err := admin(t, working).Keys(ctxb, "rs:*").Result()
	if err != nil || !slices.Equal(names, []string{held[1].Name}) {
		t.Errorf("the other server holds %q, %v", names, err)
	}
}
