package localcluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/display"
	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
	"ringside/internal/wait"
)

// Options say how large the cluster is. The zero value of a number is a mistake; start from DefaultOptions.
type Options struct {
	Binary   string // the ringside program that the sidecars run
	Caches   int
	Shards   int
	Sidecars int
	BasePort int
	Dir      string // where everything is kept; empty: a temporary folder that Stop removes
	Rows     int    // of users; a fifth as many orders
	// CachesOnly leaves out the shards, and with them the catalog and the keyspaces: all keys are plain.
	CachesOnly bool
	// Attached makes the tables movable by ringside.attach, which adds a column, in place of `ringside table shard`.
	// Release 0.1.0 knows no other way.
	Attached bool
	// CacheArgs are more arguments of redis-server, by the name of a cache server: c1, c2 and so on, or spare.
	CacheArgs map[string][]string
	// Databases are the whole databases of the first topology: the name of a cache server, by number.
	Databases map[int]string
	// MaxConnections is the budget of each shard.
	MaxConnections int
	// NegativeTTL is how long the absence of a user is cached.
	NegativeTTL time.Duration
	// Near is the lease of keyspace user; 0: its rows are not near.
	Near time.Duration
	// Settings of the PostgreSQL servers beyond realpg's own.
	Settings map[string]string
	// Endpoint gives the sidecars a SQL endpoint, and the shards its users' roles; nil: none.
	Endpoint *Endpoint
	// Pprof has the sidecars serve /debug/pprof/.
	Pprof bool
	// Config is added to each sidecar's configuration.
	Config string
	// Env is what a sidecar has in its environment besides that of this process; nil: nothing. When it is asked the servers run.
	Env func(c *Cluster, sidecar string) []string
	// Progress is told what is done; Log gets what the servers print. Nil: nobody.
	Progress, Log io.Writer

	// FreePorts gives each listener a port from childproc.FreePort, in place of one counted from BasePort.
	FreePorts bool
	// SidecarLog returns where a sidecar prints; nil: to Log.
	SidecarLog func(name string) io.Writer
	// Render returns a sidecar's whole configuration file; nil: that of the demo.
	Render func(*Sidecar) string
	// Launch runs a sidecar in place of Binary; nil: a child process.
	Launch func(configFile string, log io.Writer) Process
}

// DefaultOptions are those of `ringside demo`, which adds an Endpoint.
func DefaultOptions() Options {
	return Options{
		Caches: 3, Shards: 2, Sidecars: 2, BasePort: 16000, Rows: 100_000, MaxConnections: 64,
		NegativeTTL: 5 * time.Second,
	}
}

// most is the largest number of each kind that the ports leave room for.
const most = 49

// Validate says which option is out of range.
func (o Options) Validate() error {
	for _, n := range []struct {
		name     string
		n, least int
	}{{"--caches", o.Caches, 1}, {"--shards", o.Shards, 1}, {"--sidecars", o.Sidecars, 1}} {
		if n.n < n.least || n.n > most {
			return fmt.Errorf("%s is %d; allowed are %d to %d", n.name, n.n, n.least, most)
		}
	}
	if o.BasePort < 1024 || o.BasePort > 65535-500 {
		return fmt.Errorf("--base-port is %d; allowed are 1024 to %d", o.BasePort, 65535-500)
	}
	if o.Rows < 0 {
		return fmt.Errorf("--rows is %d; it cannot be negative", o.Rows)
	}
	return o.validateDatabases()
}

// databases is how many databases a Redis server has.
const databases = 16

func (o Options) validateDatabases() error {
	var names []string
	for i := range o.Caches {
		names = append(names, cacheName(i))
	}
	for _, n := range slices.Sorted(maps.Keys(o.Databases)) {
		switch server := o.Databases[n]; {
		case n < 0 || n >= databases:
			return fmt.Errorf("--database %d=%s: the databases are 0 to %d", n, server, databases-1)
		case !slices.Contains(names, server):
			return fmt.Errorf("--database %d=%s: the cache servers are %s", n, server, strings.Join(names, ", "))
		}
	}
	return nil
}

// TopologyFile is where the first sidecar of a cluster in Dir keeps its last topology.
func (o Options) TopologyFile() string { return filepath.Join(o.Dir, "a1", "topology") }

// cacheName is the name of Caches[i].
func cacheName(i int) string { return fmt.Sprintf("c%d", i+1) }

// Cluster is a running cluster.
type Cluster struct {
	Caches   []*Cache
	Spares   []*Cache
	Shards   []*Shard
	Sidecars []*Sidecar
	Token    string
	Dir      string

	o     Options
	temp  bool
	ports portMap
}

// Cache is one cache server.
type Cache struct {
	Name string
	*realredis.Server
}

// Shard is one shard.
type Shard struct {
	Name string
	*realpg.Server
	// Replica is a standby that sidecars read from which are started from now on; nil: none. Who sets it stops it.
	Replica *realpg.Server
}

// Catalog returns the catalog's connection string. A cluster with CachesOnly has none, and must not be asked.
func (c *Cluster) Catalog() string { return c.Shards[0].DSN() }

// Start starts the cluster and returns when every part answers and the tables are loaded. What it has started is stopped again if it fails.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	c, err := StartServers(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := c.startSidecars(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// New returns a cluster without servers and sidecars. The caller's Options.Render names servers of its own.
func New(o Options) (*Cluster, error) {
	c := &Cluster{o: o, Dir: o.Dir}
	return c, c.makeDir()
}

// StartServers is the first half of Start: the servers run, and there is no table and no sidecar yet.
func StartServers(ctx context.Context, o Options) (*Cluster, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	if o.Progress == nil {
		o.Progress = io.Discard
	}
	if o.CachesOnly {
		o.Shards, o.Rows, o.Endpoint = 0, 0, nil
	}
	c := &Cluster{o: o, Dir: o.Dir}
	if err := c.startServers(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

func (c *Cluster) startSidecars(ctx context.Context) error {
	if err := c.createTables(ctx); err != nil {
		return err
	}
	if err := c.createRoles(ctx); err != nil {
		return err
	}
	if err := c.createBooks(ctx); err != nil {
		return err
	}
	c.say("starting %s", display.Count(c.o.Sidecars, "sidecar"))
	// The first one makes the topology; so the others' start is as in a cluster that exists.
	for i := range c.o.Sidecars {
		s := c.NewSidecar(fmt.Sprintf("a%d", i+1), i+1)
		c.Sidecars = append(c.Sidecars, s)
		if err := s.Start(ctx); err != nil {
			return err
		}
		if i == 0 {
			if err := c.makeTablesMovable(ctx, s); err != nil {
				return err
			}
			if err := c.load(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Cluster) say(format string, args ...any) {
	_, _ = fmt.Fprintf(c.o.Progress, format+"\n", args...) // progress only
}

func (c *Cluster) makeDir() (err error) {
	if c.Dir == "" {
		c.temp = true
		if c.Dir, err = os.MkdirTemp("", "ringside-"); err != nil {
			return err
		}
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return err
	}
	// PostgreSQL may run as another user, who must be able to reach its folder below this one.
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return err
	}
	if c.temp {
		if err := os.Chmod(c.Dir, 0o755); err != nil {
			return err
		}
	}
	return c.makeToken()
}

// makeToken keeps the token of an earlier start.
func (c *Cluster) makeToken() error {
	file := filepath.Join(c.Dir, "token")
	if kept, err := os.ReadFile(file); err == nil {
		c.Token = strings.TrimSpace(string(kept))
		return nil
	}
	raw := make([]byte, 16)
	_, _ = rand.Read(raw) // never fails
	c.Token = hex.EncodeToString(raw)
	return os.WriteFile(file, []byte(c.Token+"\n"), 0o600)
}

func (c *Cluster) startServers(ctx context.Context) error {
	if err := c.makeDir(); err != nil {
		return err
	}
	c.say("starting %s and %s in %s",
		display.Count(c.o.Caches, "cache server"), display.Count(c.o.Shards, "shard"), c.Dir)
	c.Caches = make([]*Cache, c.o.Caches)
	c.Shards = make([]*Shard, c.o.Shards)
	c.Spares = make([]*Cache, 1)
	group, ctx := errgroup.WithContext(ctx)
	cache := func(into **Cache, name string, port int) {
		group.Go(func() error {
			dir := filepath.Join(c.Dir, name)
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}
			s, err := realredis.Start(ctx, realredis.Options{Port: port, Dir: dir, Args: c.o.CacheArgs[name], Log: c.o.Log})
			if err != nil {
				return fmt.Errorf("cache server %s: %w", name, err)
			}
			*into = &Cache{name, s}
			return nil
		})
	}
	for i := range c.Caches {
		cache(&c.Caches[i], cacheName(i), c.port(300+i+1))
	}
	cache(&c.Spares[0], "spare", c.port(350))
	for i := range c.Shards {
		group.Go(func() error {
			name := fmt.Sprintf("s%d", i+1)
			s, err := realpg.Start(ctx, realpg.Options{Port: c.port(400 + i + 1), Dir: filepath.Join(c.Dir, name), Settings: c.settings(), Log: c.o.Log})
			if err != nil {
				return fmt.Errorf("shard %s: %w", name, err)
			}
			c.Shards[i] = &Shard{Name: name, Server: s}
			return nil
		})
	}
	return group.Wait()
}

// settings are those of the PostgreSQL servers: sidecars read their logs, and one that stays away must not fill the disk.
func (c *Cluster) settings() map[string]string {
	settings := map[string]string{"wal_level": "logical", "max_slot_wal_keep_size": "1GB"}
	if c.o.Endpoint != nil {
		settings["max_prepared_transactions"] = "200" // one for each of realpg's max_connections
	}
	maps.Copy(settings, c.o.Settings)
	return settings
}

// Stop stops everything, sidecars first, and removes the temporary folder. It may be called again.
func (c *Cluster) Stop() error {
	var errs []error
	group := errgroup.Group{}
	for _, s := range c.Sidecars {
		group.Go(s.Stop)
	}
	errs = append(errs, group.Wait())
	group = errgroup.Group{}
	for _, s := range slices.Concat(c.Caches, c.Spares) {
		if s != nil {
			group.Go(s.Server.Stop)
		}
	}
	for _, s := range c.Shards {
		if s != nil {
			group.Go(s.Server.Stop)
		}
	}
	errs = append(errs, group.Wait())
	if c.temp {
		errs = append(errs, os.RemoveAll(c.Dir))
	}
	return errors.Join(errs...)
}

// Watch tells Progress of servers and sidecars that end by themselves, and how to bring them back, until ctx ends.
func (c *Cluster) Watch(ctx context.Context) {
	gone := map[string]bool{}
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	look := func(name string, done <-chan struct{}, again string) {
		select {
		case <-done:
			if !gone[name] {
				gone[name] = true
				c.say("%s has ended; to bring it back: %s", name, again)
			}
		default:
			gone[name] = false
		}
	}
	for wait.Tick(ctx, tick.C) {
		for _, s := range slices.Concat(c.Caches, c.Spares) {
			look(s.Name, s.Done(), s.Command())
		}
		for _, s := range c.Shards {
			look(s.Name, s.Done(), s.Command())
		}
		for _, s := range c.Sidecars {
			look(s.Name, s.proc.Done(), display.ShellLine(s.Binary, "serve", "-c", s.ConfigFile))
		}
	}
}
