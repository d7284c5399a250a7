package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/nearcache"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

type demoCmd struct {
	Caches   int           `default:"3" help:"Number of cache servers."`
	Shards   int           `default:"2" help:"Number of shards, each a PostgreSQL server."`
	Sidecars int           `default:"2" help:"Number of sidecars."`
	BasePort int           `default:"16000" help:"Sidecar i has its Redis port at this port + i, and its SQL port 450 higher."`
	Dir      string        `help:"Keep the data in this directory for later runs (default: a temporary one)." type:"path" placeholder:"DIR"`
	Rows     int           `default:"100000" help:"Number of rows in the table users."`
	Database []string      `placeholder:"N=SERVER" help:"Make database N whole on this cache server, such as 0=c1. Repeatable."`
	Near     time.Duration `placeholder:"LEASE" help:"Turn on the near cache for users with this lease, such as 5ms."`
	JSON     bool          `name:"json" help:"Print the ready line as one JSON object."`
	Verbose  bool          `short:"v" help:"Show the servers' logs."`

	ConsistentReads bool `default:"true" negatable:"" help:"Hide half-committed transactions from SQL reads (postgres.consistent_reads)."`
}

// Run starts the demo and waits for the end.
func (c *demoCmd) Run(ctx context.Context, env *environment) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	o := localcluster.DefaultOptions()
	o.Binary, o.Caches, o.Shards, o.Sidecars, o.BasePort, o.Dir, o.Rows = self, c.Caches, c.Shards, c.Sidecars, c.BasePort, c.Dir, c.Rows
	o.Endpoint, o.Near = &localcluster.Endpoint{Books: true}, c.Near
	if !c.ConsistentReads {
		o.Endpoint.Keys = map[string]string{"consistent_reads": "false"}
	}
	if o.Databases, err = parseDatabases(c.Database); err != nil {
		return misuse{err}
	}
	if err := errors.Join(o.Validate(), c.goesOn(), checkKeptDatabases(o), checkNear(o)); err != nil {
		return misuse{err}
	}
	if err := localcluster.CheckMachine(ctx, o); err != nil {
		return err
	}
	// A later start loads no rows, whatever --rows says.
	o.Rows = cmp.Or(c.kept().Rows, o.Rows)
	o.Progress = env.stderr
	if c.Verbose {
		o.Log = env.stderr
	}
	cluster, err := localcluster.Start(ctx, o)
	if err != nil {
		if ctx.Err() != nil {
			return nil // interrupted while it started
		}
		return err
	}
	ready := readyOf(cluster)
	ready.Rows, ready.cachesBooks = o.Rows, cachesBooks(cluster, o)
	err = ready.keep()
	if err == nil && c.JSON {
		err = json.NewEncoder(env.stdout).Encode(ready)
	} else if err == nil {
		_, err = fmt.Fprintln(env.stdout, ready.line())
	}
	if err == nil {
		fmt.Fprint(env.stderr, ready.hint(os.Args[0], spareIsFree(cluster, o)))
		cluster.Watch(ctx)
		fmt.Fprintln(env.stderr, "stopping")
	}
	return errors.Join(err, cluster.Stop())
}

// parseDatabases reads the values of --database.
func parseDatabases(values []string) (map[int]string, error) {
	servers := map[int]string{}
	for _, v := range values {
		number, server, _ := strings.Cut(v, "=")
		n, err := strconv.Atoi(number)
		if err != nil || server == "" {
			return nil, fmt.Errorf("--database %s: write the number and the cache server, such as 0=c1", v)
		}
		if first, given := servers[n]; given {
			return nil, fmt.Errorf("--database %s: database %d is given twice, first as %d=%s", v, n, n, first)
		}
		servers[n] = server
	}
	return servers, nil
}

// kept is what an earlier start in the folder has said; the zero value if there was none.
func (c *demoCmd) kept() demoReady {
	var kept demoReady
	text, err := os.ReadFile(demoReady{Dir: c.Dir}.file())
	if c.Dir == "" || err != nil || json.Unmarshal(text, &kept) != nil {
		return demoReady{}
	}
	return kept
}

// spareIsFree reports whether the spare cache server is still to be added: an earlier start may have done that.
func spareIsFree(c *localcluster.Cluster, o localcluster.Options) bool {
	o.Dir = c.Dir
	t, err := topology.LoadFile(o.TopologyFile())
	return err != nil || t == nil || t.CacheIndex(c.Spares[0].Name) < 0
}

// cachesBooks is false for a folder whose cluster was begun without those tables, or has taken them out.
func cachesBooks(c *localcluster.Cluster, o localcluster.Options) bool {
	o.Dir = c.Dir
	t, _ := topology.LoadFile(o.TopologyFile()) // nil after an error
	return t != nil && slices.ContainsFunc(t.Results().Tables, func(c topology.CachedTable) bool {
		return c.Name == "public.books"
	})
}

// goesOn says why these options cannot go on with what an earlier start has left in the folder: its topology has
// servers by number and address.
func (c *demoCmd) goesOn() error {
	kept := c.kept()
	if len(kept.Caches) == 0 {
		return nil // nothing was begun there
	}
	_, port, _ := strings.Cut(kept.Caches[0].Addr, ":")
	first, err := strconv.Atoi(port)
	if base := first - 301; err == nil && (len(kept.Caches) != c.Caches || len(kept.Shards) != c.Shards || base != c.BasePort) {
		return fmt.Errorf("%s holds a demo that was begun with --caches %d --shards %d --base-port %d: go on with these, or use another folder",
			c.Dir, len(kept.Caches), len(kept.Shards), base)
	}
	return nil
}

// checkKeptDatabases refuses a --database that an earlier start's topology contradicts, because the option counts only
// for the first topology.
func checkKeptDatabases(o localcluster.Options) error {
	if o.Dir == "" || len(o.Databases) == 0 {
		return nil
	}
	t, err := topology.LoadFile(o.TopologyFile())
	if t == nil {
		return err // nil if nothing was begun there
	}
	for _, n := range slices.Sorted(maps.Keys(o.Databases)) {
		if n < 0 || n >= topology.Databases {
			continue // Validate reports it
		}
		if d := admin.DatabaseIn(t, n); d.Server != o.Databases[n] {
			cure := fmt.Sprintf("`ringside database move %d --to %s`", n, o.Databases[n])
			if t.Format() == topology.Format1 {
				cure = "`ringside cluster upgrade` and " + cure
			}
			return fmt.Errorf("%s holds a demo in which %s: start without --database and run %s, or use another folder",
				o.Dir, d, cure)
		}
	}
	return nil
}

// checkNear refuses a --near that the sidecars would refuse, or that an earlier start's topology contradicts, because
// the cluster's record counts.
func checkNear(o localcluster.Options) error {
	if o.Near == 0 {
		return nil
	}
	if err := nearcache.CheckLease(o.Near, config.Default().ViewTTL); err != nil {
		return fmt.Errorf("--near %w", err)
	}
	if o.Dir == "" {
		return nil
	}
	t, err := topology.LoadFile(o.TopologyFile())
	if t == nil {
		return err // nil if nothing was begun there
	}
	state, cure := "", fmt.Sprintf("`ringside near set user %v`", o.Near)
	switch record, known := t.NearOf(nearcache.Keys{Keyspace: "user"}); {
	case t.Format() == topology.Format1:
		state, cure = "of format 1", "`ringside cluster upgrade` and "+cure
	case !known || record.Lease == o.Near:
		return nil
	case record.Lease == 0:
		state = "whose near cache was turned off"
	default:
		state = fmt.Sprintf("whose lease is %v", record.Lease)
	}
	return fmt.Errorf("%s holds a demo %s: start without --near and run %s, or use another folder", o.Dir, state, cure)
}

// demoReady is what the demo says once all of it answers.
type demoReady struct {
	Ready    bool          `json:"ready"`
	Sidecars []demoSidecar `json:"sidecars"`
	Caches   []demoServer  `json:"caches"`
	Shards   []demoShard   `json:"shards"`
	Catalog  string        `json:"catalog"`
	Token    string        `json:"token"`
	Spares   []demoServer  `json:"spares"`
	Dir      string        `json:"dir"`
	Rows     int           `json:"rows"` // of users, numbered from 1

	cachesBooks bool
}

type demoSidecar struct {
	Name     string `json:"name"`
	Redis    string `json:"redis"`
	Postgres string `json:"postgres"` // a connection string
	Admin    string `json:"admin"`
	PID      int    `json:"pid"`
	Config   string `json:"config"`
}

type demoServer struct {
	Name string `json:"name"`
	Addr string `json:"addr"`
	PID  int    `json:"pid"`
}

type demoShard struct {
	Name string `json:"name"`
	DSN  string `json:"dsn"`
	PID  int    `json:"pid"`
}

func readyOf(c *localcluster.Cluster) demoReady {
	r := demoReady{Ready: true, Catalog: c.Catalog(), Token: c.Token, Dir: c.Dir}
	for _, s := range c.Sidecars {
		r.Sidecars = append(r.Sidecars, demoSidecar{s.Name, s.Redis, s.DSN(), s.Admin, s.PID(), s.ConfigFile})
	}
	for _, s := range c.Caches {
		r.Caches = append(r.Caches, demoServer{s.Name, s.Addr(), s.PID()})
	}
	for _, s := range c.Spares {
		r.Spares = append(r.Spares, demoServer{s.Name, s.Addr(), s.PID()})
	}
	for _, s := range c.Shards {
		r.Shards = append(r.Shards, demoShard{s.Name, s.DSN(), s.PID()})
	}
	return r
}

// file is where the demo keeps what it says, for ringside loadtest.
func (r demoReady) file() string { return filepath.Join(r.Dir, "demo.json") }

// keep writes the file. It has the token in it.
func (r demoReady) keep() error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(r.file(), append(text, '\n'), 0o600)
}

// line is the same for people.
func (r demoReady) line() string {
	var words []string
	for _, s := range r.Sidecars {
		words = append(words, fmt.Sprintf("%s redis=%s admin=http://%s/ring", s.Name, s.Redis, s.Admin))
	}
	return "ready  " + strings.Join(words, "  ")
}
