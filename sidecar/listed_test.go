package sidecar

import (
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func TestAListedDatabaseStartsWhereItsKeysAre(t *testing.T) {
	t.Parallel()
	c := &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t)}}
	plantKeys(t, c.redis[0], 1, 100)
	c.start(t, 2, "databases: [{ number: 1, server: c2 }]\n")
	c.eventually(t, "database 1 is on c1", func(s *Sidecar) bool {
		return placedOn(s, 1) == "c1" && !s.topology.Current().Undecided() && !s.topology.Current().RingLost()
	})
}

func TestAListedDatabaseWaitsForAServerThatMayHaveItsKeys(t *testing.T) {
	t.Parallel()
	c := &cluster{redis: []*realredis.Server{rig.Redis(t, "--dir", t.TempDir()), rig.Redis(t)}}
	plantKeys(t, c.redis[0], 1, 100)
	if err := directTo(t, c.redis[0], 0).Save(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	if err := c.redis[0].Kill(); err != nil {
		t.Fatal(err)
	}
	c.start(t, 1, "databases: [{ number: 1, server: c2 }, { number: 2, server: c2 }]\n")
	if s := c.sidecars[0]; s.placer.Place(t.Context(), 1) == nil {
		t.Fatalf("database 1 is on %q", placedOn(s, 1))
	}
	if err := c.redis[0].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.eventually(t, "both have a server", func(s *Sidecar) bool {
		return in("c1", topology.Active)(s) && s.placer.Place(t.Context(), 1) == nil && s.placer.Place(t.Context(), 2) == nil
	})
	if s := c.sidecars[0]; placedOn(s, 1) != "c1" || placedOn(s, 2) != "c2" {
		t.Errorf("the databases are on %q and %q, want c1 and c2", placedOn(s, 1), placedOn(s, 2))
	}
}
