package sidecar

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// TestAServerIsUsedUnderOneName: what is carried from one of two names to the other would be taken from both.
func TestAServerIsUsedUnderOneName(t *testing.T) {
	t.Parallel()
	const keys = 200
	c := newCluster(t, 1, 2)
	s := c.sidecars[0]
	put(t, s, keys)
	spare := rig.Redis(t)
	_, port, _ := net.SplitHostPort(spare.Addr())
	alias := net.JoinHostPort("localhost", port)
	// Both at once, so that nobody can see when they are added that they are one.
	if err := s.feed.Commit(t.Context(), s.topology.Current(), func() *topology.Topology {
		next := s.topology.Current()
		for name, addr := range map[string]string{"d1": spare.Addr(), "d2": alias} {
			var err error
			if next, err = topology.AddCache(next, topology.Cache{Name: name, Addr: addr, Weight: 1}); err != nil {
				t.Fatal(err)
			}
		}
		return next
	}()); err != nil {
		t.Fatal(err)
	}
	joined := ""
	c.eventually(t, "one of the names has joined", func(s *Sidecar) bool {
		for _, name := range []string{"d1", "d2"} {
			if server(s, name).State == topology.Active {
				joined = name
			}
		}
		return joined != ""
	})
	other := map[string]string{"d1": "d2", "d2": "d1"}[joined]
	c.eventually(t, "the change is done", settled)
	c.awaitPasses(t)
	c.eventually(t, "there is no other change", settled)
	if state := server(s, other).State; state != topology.Joining {
		t.Errorf("%s is %s", other, state)
	}
	if lost := missing(t, s, keys); lost > 0 {
		t.Errorf("%d of %d keys are lost", lost, keys)
	}
	if said := s.reporter.Progress().Summary; !strings.Contains(said, other+" waits to be reached (the server at ") || !strings.Contains(said, " is "+joined+", which is in the ring already)") {
		t.Errorf("why %s waits: %q", other, said)
	}
	_, err := s.caches.Change(t.Context(), admin.Change{Verb: admin.AddCache, Name: "d3", Addr: net.JoinHostPort("LocalHost", port), Weight: 1, Flush: true})
	if refusal, ok := errors.AsType[*topology.Refusal](err); !ok || !strings.Contains(err.Error(), "which is in the ring already") {
		t.Errorf("a third name: %v, %v", err, refusal)
	}
	if _, err := s.caches.Change(t.Context(), admin.Change{Verb: admin.RemoveCache, Name: other}); err != nil {
		t.Errorf("the other name cannot be taken back: %v", err)
	}
}

// TestAFirstRingOfOneServerWithTwoNamesIsRefused: with the place in the file.
func TestAFirstRingOfOneServerWithTwoNamesIsRefused(t *testing.T) {
	t.Parallel()
	addr := rig.Redis(t).Addr()
	_, port, _ := net.SplitHostPort(addr)
	for _, catalog := range []string{"", fmt.Sprintf("catalog: { dsn: %q }\n", rig.Postgres(t).Database(t))} {
		dir := t.TempDir()
		s, err := New(load(t, dir, fmt.Sprintf("redis: { listen: \"127.0.0.1:0\" }\nadmin: { listen: \"127.0.0.1:0\" }\ngossip: { listen: \"127.0.0.1:0\" }\n"+
			"caches:\n  - { name: c1, addr: %q }\n  - { name: c2, addr: \"localhost:%s\" }\n%s", addr, port, catalog)), "v0", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("%s/ringside.yaml:8:23: caches[1].addr localhost:%s leads to the same server as caches[0].addr %s: a cache server has one name", dir, port, addr)
		ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
		defer cancel()
		if err := s.Run(ctx); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
