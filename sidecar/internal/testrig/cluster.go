package testrig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Cluster is the row side of several sidecars, on real cache servers and shards.
type Cluster struct {
	t           *testing.T
	Caches      map[string]*realredis.Server
	Keyspaces   *keyspace.Set
	ViewTTL     time.Duration
	StepTimeout time.Duration // bounds one step of the cache protocol
	Shards      []origin.ShardConfig
	Now         *topology.Topology // the cluster's current topology

	mu    sync.Mutex // guards Sides against AllHave, which reconcilers call
	Sides []*Side
}

// Side is the row side of one sidecar.
type Side struct {
	Name     string
	Topology *topology.Holder
	Servers  *cache.Servers
	Cache    *cache.Cache
	Fleet    *origin.Fleet
	Inbox    *feed.Inbox
	History  *feed.History
	reg      *prometheus.Registry
}

// The shards of every cluster, and the functions that make their databases.
var (
	shards    = []topology.Shard{{Name: "s1", Weight: 1, MaxConnections: 16}, {Name: "s2", Weight: 1, MaxConnections: 16}}
	databases = []func(testing.TB) string{template("s1"), template("s2")}
)

// template has ringside's schema and the vnodes of a shard. It lacks what differs between clusters, which NewSide adds.
func template(name string) func(testing.TB) string {
	return rig.Template(func(t testing.TB, dsn string) {
		first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}}, shards)
		rig.Must(t, err)
		fleet := origin.New(origin.Config{ConnectTimeout: rig.Limit, AdminTimeout: rig.Limit}, nil, nil)
		defer fleet.Close()
		rig.Must(t, fleet.Apply([]origin.ShardConfig{{Name: name, DSN: dsn, MaxConnections: 2}}))
		view := shard.View{Epoch: first.Epoch, Phase: shard.Done}
		rig.Must(t, fleet.Install(t.Context(), name, view, nil, first.Owned(name)))
		conn := rig.Connect(t, dsn)
		_, err = conn.Exec(t.Context(), "truncate ringside.view, ringside.incarnation")
		rig.Must(t, errors.Join(err, conn.Close(t.Context())))
	})
}

// New starts n cache servers, c1 to cn, and two shards, s1 and s2. NewSide adds sidecars.
func New(t *testing.T, n int) *Cluster {
	t.Helper()
	c := &Cluster{t: t, Caches: map[string]*realredis.Server{}, ViewTTL: 500 * time.Millisecond, StepTimeout: 20 * time.Second}
	ks, err := keyspace.Compile(keyspace.Spec{
		Name: "user", Pattern: "user:{id:int}", Table: "users", TTL: 10 * time.Minute, NegativeTTL: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	if c.Keyspaces, err = keyspace.NewSet([]*keyspace.Keyspace{ks}); err != nil {
		t.Fatal(err)
	}
	var caches []topology.Cache
	for i := range n {
		caches = append(caches, c.StartCache(fmt.Sprintf("c%d", i+1)))
		caches[i].Gen = 1
	}
	for i, s := range shards {
		c.Shards = append(c.Shards, origin.ShardConfig{Name: s.Name, DSN: databases[i](t), MaxConnections: 16})
	}
	if c.Now, err = topology.Bootstrap(caches, shards); err != nil {
		t.Fatal(err)
	}
	return c
}

// StartCache starts a cache server and returns its description. It does not change the topology.
func (c *Cluster) StartCache(name string) topology.Cache {
	c.t.Helper()
	s := rig.Redis(c.t)
	c.Caches[name] = s
	return topology.Cache{Name: name, Addr: s.Addr(), Weight: 1, RunID: c.runID(name)}
}

// Client returns a direct connection to a cache server, which is closed when the test ends.
func (c *Cluster) Client(name string) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: c.Caches[name].Addr(), Protocol: 2, DisableIdentity: true})
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func (c *Cluster) runID(name string) string {
	c.t.Helper()
	info, err := c.Client(name).InfoMap(c.t.Context(), "server").Result()
	if err != nil {
		c.t.Fatal(err)
	}
	return info["Server"]["run_id"]
}

// NewSide adds a sidecar that has the current topology. It runs no reconciler.
func (c *Cluster) NewSide() *Side {
	t := c.t
	t.Helper()
	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	s := &Side{reg: prometheus.NewRegistry()}
	var err error
	sc := cache.DefaultServersConfig()
	sc.ConnectTimeout, sc.PoolTimeout = c.StepTimeout, c.StepTimeout/2
	if s.Servers, err = cache.NewServers(sc, s.reg, log); err != nil {
		t.Fatal(err)
	}
	cfg := cache.DefaultConfig()
	cfg.StepTimeout, cfg.LeaseTTL, cfg.LeaseWait = c.StepTimeout, 2*time.Minute, 4*time.Second
	cfg.LoadTimeout, cfg.ReadTimeout = time.Minute, 2*time.Minute
	cfg.WriteTimeout, cfg.PoisonTTL = 20*time.Second, 2*time.Minute
	cfg.CleanTimeout = max(c.StepTimeout, cfg.CleanTimeout)
	entries, err := cache.New(cfg, s.Servers, s.reg, log)
	if err != nil {
		t.Fatal(err)
	}
	fleet := origin.New(origin.Config{
		ViewTTL: c.ViewTTL, ConnectTimeout: 10 * time.Second, LoadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second,
		LockTimeout: 10 * time.Second, QueueWait: 10 * time.Second, AdminTimeout: time.Minute, Keyspaces: c.Keyspaces,
	}, s.reg, log)
	s.Topology, s.Cache, s.Fleet = &topology.Holder{}, entries, fleet
	s.Inbox = feed.NewInbox(feed.InboxDeps{Topology: s.Topology, Identity: &feed.Identity{}, HasCatalog: true, Log: log})
	s.History = feed.NewHistory(s.Inbox, fleet)
	fleet.OnView(s.Inbox.OnView)
	if err := fleet.Apply(c.Shards); err != nil {
		t.Fatal(err)
	}
	c.publish(s, c.Now) // before AllHave can see the sidecar
	c.mu.Lock()
	c.Sides = append(c.Sides, s)
	s.Name = fmt.Sprint("side ", len(c.Sides))
	c.mu.Unlock()
	for _, sh := range c.Shards {
		view := shard.View{Epoch: c.Now.Epoch, Phase: shard.Done}
		if err := fleet.Install(t.Context(), sh.Name, view, c.Now.Encode(), nil); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		entries.Close()
		_ = s.Servers.Close() // the test is over
		fleet.Close()
	})
	c.Go(fleet.Run)
	c.Go(func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-s.Inbox.Wakeups():
				s.History.FetchMissing(ctx)
			}
		}
	})
	return s
}

// Go runs a background task until the test ends.
func (c *Cluster) Go(run func(context.Context) error) {
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	c.t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			c.t.Error(err)
		}
	})
}

// AllHave reports whether all sidecars have reached the epoch.
func (c *Cluster) AllHave(epoch uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(c.Sides, func(s *Side) bool { return s.Topology.Current().Epoch < epoch })
}

// publish makes t the topology of one sidecar.
func (c *Cluster) publish(s *Side, t *topology.Topology) {
	c.t.Helper()
	configs := each.Map(t.Caches, func(x topology.Cache) cache.ServerConfig {
		return cache.ServerConfig{Name: x.Name, Addr: x.Addr, RunID: x.RunID}
	})
	if err := s.Servers.Apply(configs); err != nil {
		c.t.Fatal(err)
	}
	s.Topology.Publish(t)
	s.Inbox.Notify()
}

// Change makes next the cluster's topology, and publishes it to one sidecar after another with a delay. It fails the
// test if err is not nil, so that it can take the results of a topology function.
func (c *Cluster) Change(next *topology.Topology, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
	c.Now = next
	for i, s := range c.Sides {
		if i > 0 {
			time.Sleep(50 * time.Millisecond)
		}
		c.publish(s, next)
	}
}

// Settle waits until all sidecars have heard that all shards are done with the current topology, and then finishes its
// hand-overs.
func (c *Cluster) Settle() {
	c.t.Helper()
	rig.Await(c.t, "all shards are done", func() bool {
		for _, s := range c.Sides {
			for _, sh := range c.Shards {
				if v, _ := s.Fleet.Confirmation(sh.Name).View(); v.Epoch != c.Now.Epoch || v.Phase != shard.Done {
					return false
				}
			}
		}
		return true
	})
	next, err := topology.Finish(c.Now, c.Now.Handovers, true)
	if next != c.Now {
		c.Change(next, err)
		c.Settle()
	}
}

// Key returns the key of the row with the given id.
func (c *Cluster) Key(id int) keyspace.Key {
	c.t.Helper()
	var k keyspace.Key
	ok, err := c.Keyspaces.Match(ring.NewHasher(), fmt.Appendf(nil, "user:%d", id), &k)
	if !ok || err != nil {
		c.t.Fatalf("user:%d: %v", id, err)
	}
	return k
}

// Count returns the sum of a counter over all sidecars.
func (c *Cluster) Count(name string) (n int) {
	c.t.Helper()
	for _, s := range c.Sides {
		families, err := s.reg.Gather()
		if err != nil {
			c.t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == name {
				n += int(f.GetMetric()[0].GetCounter().GetValue())
			}
		}
	}
	return n
}

// Fill creates the table on both shards, and inserts rows 1 to n with version 0, each on the shard that owns it.
func (c *Cluster) Fill(n int) {
	t := c.t
	t.Helper()
	for _, sh := range c.Shards {
		conn, err := pgx.Connect(t.Context(), sh.DSN)
		if err != nil {
			t.Fatal(err)
		}
		_, err = conn.Exec(t.Context(), "create table users (id bigint primary key, version bigint not null default 0)")
		if err == nil {
			_, err = conn.Exec(t.Context(), `insert into users select i, 0 from generate_series(1, $1::bigint) i
where exists (select from ringside.owner o where o.vnode = ringside.vnode(i::text) and o.state = 'owned')`, n)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := conn.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// VersionOf returns the version in a row's JSON.
func VersionOf(body []byte) (v int64, err error) {
	var id int64
	_, err = fmt.Sscanf(string(body), `{"id":%d,"version":%d}`, &id, &v)
	return v, err
}

// EntryAt returns the entry that r names, or nil.
func (c *Cluster) EntryAt(r cache.Ref) []byte {
	c.t.Helper()
	all, err := c.Sides[0].Servers.Entries(c.t.Context(), r.Server, r.RunID, []string{r.Name})
	if err != nil {
		c.t.Fatal(err)
	}
	return all[0]
}

// Advance takes a shard to a phase of the current topology, and waits until all sidecars have heard of it.
func (c *Cluster) Advance(name string, phase shard.Phase, from uint64) shard.View {
	c.t.Helper()
	view := shard.View{Epoch: c.Now.Epoch, Phase: phase, From: from}
	target := shard.View{Epoch: view.Epoch, Phase: phase}
	if _, err := c.Sides[0].Fleet.Advance(c.t.Context(), name, target, c.Now.Encode()); err != nil {
		c.t.Fatal(err)
	}
	rig.Await(c.t, "the sidecars hear of "+view.String(), func() bool {
		for _, s := range c.Sides {
			if v, _ := s.Fleet.Confirmation(name).View(); !v.Same(view) {
				return false
			}
		}
		return true
	})
	return view
}
