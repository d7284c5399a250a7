package databases

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// fleet is real cache servers c1, c2 and so on, and their first topology.
type fleet struct {
	redis    []*realredis.Server
	surveyor Surveyor
	first    *topology.Topology
}

// newFleet starts one server for each list of arguments.
func newFleet(t *testing.T, args ...[]string) *fleet {
	config := cache.DefaultServersConfig()
	config.ConnectTimeout = placeTimeout // a busy machine may need longer than surveyTimeout
	servers, err := cache.NewServers(config, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = servers.Close() })
	f := &fleet{surveyor: Surveyor{Servers: servers}}
	var caches []topology.Cache
	var configs []cache.ServerConfig
	for i := range args {
		f.redis = append(f.redis, rig.Redis(t, args[i]...))
		name, addr := fmt.Sprint("c", i+1), f.redis[i].Addr()
		runID := cache.InfoField(f.client(t, i, 0).Info(t.Context(), "server").Val(), "run_id")
		caches = append(caches, topology.Cache{Name: name, Addr: addr, Weight: 1, RunID: runID, Gen: 1})
		configs = append(configs, cache.ServerConfig{Name: name, Addr: addr, RunID: runID})
	}
	if err := servers.Apply(configs); err != nil {
		t.Fatal(err)
	}
	f.first = changer(t)(topology.Found("id", caches, nil, false))
	return f
}

func (f *fleet) client(t *testing.T, server, db int) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: f.redis[server].Addr(), DB: db})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func (f *fleet) put(t *testing.T, server, db int) {
	if err := f.client(t, server, db).Set(t.Context(), "k", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}
}

// store commits topologies by compare-and-swap. Several placers may share one.
type store struct {
	topology.Holder
	catalog *feed.Catalog
	mu      sync.Mutex
}

func (s *store) Catalog() *feed.Catalog   { return s.catalog }
func (s *store) Changed() <-chan struct{} { return nil }
func (s *store) Refresh(context.Context)  {}

func (s *store) Commit(_ context.Context, from, next *topology.Topology) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Current() != from {
		return catalog.ErrConflict
	}
	s.Publish(next)
	return nil
}

func (f *fleet) placer(s *store) *Placer {
	return &Placer{
		Topology: &s.Holder, Feed: s, Surveyor: f.surveyor, Unanimous: func() bool { return true },
		Log: slog.New(slog.DiscardHandler),
	}
}

func (f *fleet) newStore(catalog *feed.Catalog) *store {
	s := &store{catalog: catalog}
	s.Publish(f.first)
	return s
}

func serverOf(t *topology.Topology, n int) string {
	if i := t.DatabaseOf(n); i != ring.None {
		return t.Caches[i].Name
	}
	return ""
}

func TestSurveyOfRealServers(t *testing.T) {
	f := newFleet(t,
		[]string{"--maxmemory-policy", "allkeys-lru"}, // without a limit it evicts nothing
		[]string{"--databases", "4", "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lfu"},
		[]string{"--rename-command", "SELECT", "", "--maxmemory", "64mb", "--maxmemory-policy", "volatile-lru"},
		nil,
	)
	f.put(t, 0, 15)
	f.put(t, 1, 1)
	if err := f.redis[3].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	survey := f.surveyor.Survey(t.Context(), f.first)
	for name, want := range map[string]Server{
		"c1": {Keys: [topology.Databases]int64{15: 1}, Offer: topology.Offer{Databases: 16}},
		"c2": {Keys: [topology.Databases]int64{1: 1}, Offer: topology.Offer{Databases: 4, EvictsAll: true}},
		"c3": {Offer: topology.Offer{Databases: 1}},
	} {
		want.Version = survey["c1"].Version
		if !reflect.DeepEqual(survey[name], want) || want.Version[0] < 7 {
			t.Errorf("%s: %+v, want %+v", name, survey[name], want)
		}
	}
	if survey["c4"].Err == nil {
		t.Error("a process that the topology does not name has answered for c4")
	}
}

func TestPlace(t *testing.T) {
	f := newFleet(t, nil, nil, nil)
	for server := range f.redis {
		f.put(t, server, server+1)
		f.put(t, server, 9)
	}
	withCatalog := feed.NewCatalog("", nil)

	t.Run("concurrent callers end with one server", func(t *testing.T) {
		for _, catalog := range []*feed.Catalog{withCatalog, nil} {
			s := f.newStore(catalog)
			var wg sync.WaitGroup
			for _, p := range []*Placer{f.placer(s), f.placer(s)} {
				for _, n := range []int{1, 1, 2, 3, 4} {
					wg.Go(func() {
						want := f.first.ServerFor(n, nil)
						if n <= len(f.redis) {
							want = fmt.Sprint("c", n)
						}
						if err := p.Place(t.Context(), n); err != nil || serverOf(s.Current(), n) != want {
							t.Errorf("database %d is on %q, want %s: %v", n, serverOf(s.Current(), n), want, err)
						}
					})
				}
			}
			wg.Wait()
		}
	})

	t.Run("an operator chooses among several", func(t *testing.T) {
		s := f.newStore(withCatalog)
		err := f.placer(s).Place(t.Context(), 9)
		if _, refused := errors.AsType[*topology.Refusal](err); !refused || s.Current() != f.first {
			t.Fatalf("got %v, want a refusal", err)
		}
		if err := f.placer(s).PlaceFor(t.Context(), 9, "c2"); err != nil || serverOf(s.Current(), 9) != "c2" {
			t.Errorf("it is on %q: %v", serverOf(s.Current(), 9), err)
		}
	})

	t.Run("a rival of the placement names the same server", func(t *testing.T) {
		s := f.newStore(nil)
		p := f.placer(s)
		var agreed *topology.Topology
		p.Unanimous = func() bool { agreed = s.Current(); return true }
		if err := p.Place(t.Context(), 5); err != nil {
			t.Fatal(err)
		}
		first := serverOf(s.Current(), 5)
		rival := f.newStore(nil)
		rival.Publish(changer(t)(topology.DrainCache(agreed, first)))
		if err := f.placer(rival).Place(t.Context(), 5); err != nil || serverOf(rival.Current(), 5) != first {
			t.Errorf("it was on %s, and is on %q: %v", first, serverOf(rival.Current(), 5), err)
		}
	})

	t.Run("no client uses a proposal that not all sidecars have", func(t *testing.T) {
		s := f.newStore(nil)
		p := f.placer(s)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		p.Unanimous = func() bool { cancel(); return false }
		if err := p.Place(ctx, 5); !errors.Is(err, context.Canceled) || serverOf(s.Current(), 5) != "" {
			t.Errorf("it is on %q: %v", serverOf(s.Current(), 5), err)
		}
	})

	t.Run("format 1", func(t *testing.T) {
		s := &store{}
		s.Publish(changer(t)(topology.Bootstrap(f.first.Caches, nil)))
		if err := f.placer(s).Place(t.Context(), 1); err == nil || !strings.Contains(err.Error(), "ringside cluster upgrade") {
			t.Errorf("got %v", err)
		}
	})
}

func TestAnEvictingServerIsLoggedOnce(t *testing.T) {
	f := newFleet(t, []string{"--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"})
	s := f.newStore(nil)
	var log strings.Builder
	p := f.placer(s)
	p.Log = slog.New(slog.NewTextHandler(&log, nil))
	if err := p.Place(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	p.warn(t.Context(), s.Current(), p.warn(t.Context(), s.Current(), nil))
	if strings.Count(log.String(), "evicts any key") != 1 {
		t.Errorf("the log: %s", &log)
	}
}
