package pgpool

import (
	"testing"

	"ringside/internal/rig"
)

func TestLimitOf(t *testing.T) {
	for _, c := range []struct {
		share, slots int
		pooled       bool
		want         int
	}{
		{5, 8, false, 5}, {9, 8, false, 8}, {-33, 7, false, 1},
		{5, 8, true, 5}, {9, 8, true, 8}, {-33, 7, true, pooledLimit}, {1, 1, true, pooledLimit},
	} {
		if got := limitOf(c.share, c.slots, c.pooled); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestAPoolAtRestKeepsOneSession(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	p := newPool(t, db.dsn, Config{})
	m := NewMonitor(p)
	defer m.Release()
	if err := m.Reserve(t.Context()); err != nil {
		t.Fatal(err)
	}
	first, second := acquire(t, p), acquire(t, p)
	first.Release()
	p.rest.last.Add(-int64(restAfter))
	if m.MustShare() {
		t.Error("it is at rest while a session is held")
	}
	second.Release()
	if !m.MustShare() {
		t.Error("it is not at rest")
	}
	m.Maintain()
	rig.Await(t, "one session is left", func() bool { return db.sessions() == 1 && p.Held() == 1 })
	acquire(t, p).Release()
	if n := p.db.Stat().NewConnsCount(); n != 3 {
		t.Errorf("%d sessions were opened: the first caller after the rest should have had the one that is left", n)
	}
}
