package sidecar

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/internal/topologycopy"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// directTo returns a client of one database of a cache server itself.
func directTo(t *testing.T, r *realredis.Server, db int) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: r.Addr(), DB: db})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func plantKeys(t *testing.T, r *realredis.Server, db, keys int) {
	t.Helper()
	client := directTo(t, r, db)
	for i := range keys {
		if err := client.Set(t.Context(), fmt.Sprint("k", i), i, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
}

func placedOn(s *Sidecar, n int) string {
	t := s.topology.Current()
	if i := t.DatabaseOf(n); i != ring.None {
		return t.Caches[i].Name
	}
	return ""
}

func TestDatabasesOfTheFirstTopology(t *testing.T) {
	t.Parallel()
	for name, keysOnC2 := range map[string]int{"all keys are on the listed server": 0, "another server has some": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t)}}
			plantKeys(t, c.redis[0], 0, 20)
			plantKeys(t, c.redis[1], 0, keysOnC2)
			plantKeys(t, c.redis[1], 2, 1)
			plantKeys(t, c.redis[0], 3, 1)
			plantKeys(t, c.redis[1], 3, 1)
			c.start(t, 2, "databases: [{ number: 0, server: c1 }, { number: 1, server: c2 }]\n")
			for _, s := range c.sidecars {
				got := []string{placedOn(s, 0), placedOn(s, 1), placedOn(s, 2), placedOn(s, 3)}
				if want := []string{"c1", "c2", "c2", ""}; !slices.Equal(got, want) {
					t.Errorf("%s: the databases are on %q, want %q", s.cfg.Name, got, want)
				}
				if unadopted := s.topology.Current().Unadopted(); unadopted != (keysOnC2 > 0) {
					t.Errorf("%s: keys wait for adoption: %v", s.cfg.Name, unadopted)
				}
				if lost := missing(t, s, 20); lost > 0 {
					t.Errorf("%s: %d keys of c1 cannot be read", s.cfg.Name, lost)
				}
			}
		})
	}
}

// loneSidecar makes a sidecar without peers for one server, with more in its configuration.
func loneSidecar(t *testing.T, r *realredis.Server, more string) *Sidecar {
	t.Helper()
	text := fmt.Sprintf("redis: { listen: \"127.0.0.1:0\" }\nadmin: { listen: \"127.0.0.1:0\" }\n"+
		"gossip: { listen: \"127.0.0.1:0\" }\nlimits: { connect_timeout: 10s }\ncaches: [{ name: c1, addr: %q }]\n", r.Addr())
	s, err := wire(load(t, t.TempDir(), text+more), "v0", slog.New(slog.DiscardHandler), defaultSeams())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAListedDatabaseThatItsServerLacksStopsTheFirstStart(t *testing.T) {
	t.Parallel()
	s := loneSidecar(t, rig.Redis(t, "--databases", "2"), "databases: [{ number: 2, server: c1 }]\n")
	if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "c1 refuses SELECT 2") {
		t.Errorf("got %v", err)
	}
}

func TestASidecarWithOtherDatabasesTakesTheClustersOwn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 1)
	<-c.sidecars[0].peers.Ready()
	first := c.sidecars[0].topology.Current()
	s := loneSidecar(t, c.redis[0], "databases: [{ number: 1, server: c1 }]\n")
	rig.DialRedis(t, c.redis[0].Addr(), 0).AwaitReply("1", "EXISTS", topologycopy.Key)
	own, err := s.starter.NewTopology(t.Context())
	if err != nil || own.Digest() != first.Digest() {
		t.Errorf("it has made a rival of the cluster's topology: %v", err)
	}
	runUntilEnd(t, s)
}

func TestSidecarsWithoutACatalogPlaceADatabaseAlike(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, 3)
	got := make([][3]string, len(c.sidecars))
	var wg sync.WaitGroup
	for i, s := range c.sidecars {
		wg.Go(func() {
			for step := range 3 {
				n := (i + step) % 3 // each begins with another one, so that their topologies are rivals
				err := s.placer.Place(t.Context(), n+1)
				if got[i][n] = placedOn(s, n+1); err != nil || got[i][n] == "" {
					t.Errorf("%s has placed database %d on %q: %v", s.cfg.Name, n+1, got[i][n], err)
				}
			}
		})
	}
	if wg.Wait(); got[0] != got[1] || got[0] != got[2] {
		t.Errorf("the sidecars have used %v", got)
	}
}

// Guards P9. The share of c2 fails over and is emptied at its return; its whole database is neither.
func TestADisposableServerComesBackWithItsDatabase(t *testing.T) {
	t.Parallel()
	c := &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t, "--dir", t.TempDir()), rig.Redis(t)}}
	c.start(t, 1, "databases: [{ number: 1, server: c2 }]\n")
	s := c.sidecars[0]
	put(t, s, 30)
	plantKeys(t, c.redis[1], 1, 5)
	if err := errors.Join(directTo(t, c.redis[1], 0).Save(t.Context()).Err(), c.redis[1].Kill()); err != nil {
		t.Fatal(err)
	}
	c.eventually(t, "c2 is given up", func(s *Sidecar) bool { return server(s, "c2").GivenUp != "" })
	if placedOn(s, 1) != "c2" {
		t.Fatalf("database 1 is on %q", placedOn(s, 1))
	}
	if err := c.redis[1].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.eventually(t, "c2 is back", func(s *Sidecar) bool { return in("c2", topology.Active)(s) && settled(s) })
	if n := directTo(t, c.redis[1], 1).DBSize(t.Context()).Val(); n != 5 || placedOn(s, 1) != "c2" {
		t.Errorf("database 1 is on %q, and c2 has %d of its 5 keys", placedOn(s, 1), n)
	}
	if outdated := keysOn(t, c.redis[1]); len(outdated) > 0 {
		t.Errorf("c2 is back with outdated keys of its share: %q", outdated)
	}
}

func TestADatabaseThatALostTopologyHasMovedIsFound(t *testing.T) {
	t.Parallel()
	c := &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t)}}
	c.start(t, 1, "databases: [{ number: 1, server: c1 }]\n")
	plantKeys(t, c.redis[1], 1, 5)
	const lostEpoch = 9
	c.sidecars[0].feed.OnEpoch(lostEpoch)
	c.eventually(t, "it is overtaken", func(s *Sidecar) bool { return s.topology.Current().Epoch > lostEpoch })
	if got := placedOn(c.sidecars[0], 1); got != "c2" {
		t.Errorf("database 1 is on %q, and its keys are on c2", got)
	}
}

func TestKeyspaceEventsOutliveARestart(t *testing.T) {
	t.Parallel()
	c := &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t, "--rename-command", "CONFIG", "")}}
	c.start(t, 1, "plain_keys: keep\n")
	s := c.sidecars[0]
	if err := s.events.SetKeyspaceEvents(t.Context(), "?"); err == nil || s.topology.Current().KeyspaceEvents != nil {
		t.Fatalf("a value that no server accepts: %v", err)
	}
	err := s.events.SetKeyspaceEvents(t.Context(), "xE")
	if _, replied := errors.AsType[redis.Error](err); !replied || !strings.Contains(err.Error(), "c2") {
		t.Errorf("got %v, want the refusal of c2", err)
	}
	if err := c.redis[0].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	const name = "notify-keyspace-events"
	client := directTo(t, c.redis[0], 0)
	c.eventually(t, "c1 has the value again, and c2 is a problem", func(s *Sidecar) bool {
		problems := s.events.Problems()
		return client.ConfigGet(t.Context(), name).Val()[name] == "xE" &&
			len(problems) == 1 && strings.Contains(problems[0].Cause, "c2 refuses")
	})
}
