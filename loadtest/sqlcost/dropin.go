package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"ringside/internal/local/localcluster"
	"ringside/loadtest/internal/bench"
)

// owner is the role of realpg's DSN, which `init --sql` makes the user of the SQL port.
const owner = "ringside"

// A dropIn is a cluster as a new user gets it: `init --sql` on a database that has its tables, and then `serve`.
type dropIn struct {
	binary           string
	basePort         int
	caches, sidecars int
	tables           workload
	// Only these settings may differ from what init prints.
	pprof   bool
	standby bool // the shard has one, which runs missed results
}

// start returns the first sidecar. r stops the cluster.
func (d dropIn) start(ctx context.Context, r *bench.Runner) (sidecar, error) {
	files := map[string]string{}
	o := r.ClusterOptions(d.basePort)
	o.Binary, o.Caches = d.binary, d.caches
	o.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: owner}}}
	o.Render = func(s *localcluster.Sidecar) string { return files[s.Name] }
	o.Env = func(c *localcluster.Cluster, _ string) []string { return secrets(c) }
	c, err := localcluster.StartServers(ctx, o)
	if err != nil {
		return sidecar{}, err
	}
	r.Defer(c.Stop)
	if err := d.tables.create(ctx, c.Catalog(), true); err != nil {
		return sidecar{}, err
	}
	if err := vacuum(ctx, c.Shards[0].Server); err != nil {
		return sidecar{}, err
	}
	if home := c.Shards[0]; d.standby {
		if home.Replica, err = home.StartStandby(ctx); err != nil {
			return sidecar{}, err
		}
		r.Defer(home.Replica.Stop)
	}
	for i := 1; i <= d.sidecars; i++ {
		s := c.NewSidecar(fmt.Sprint("a", i), i)
		c.Sidecars = append(c.Sidecars, s)
		if files[s.Name], err = d.propose(ctx, c, s); err != nil {
			return sidecar{}, err
		}
		if err := s.Start(ctx); err != nil {
			return sidecar{}, err
		}
	}
	return sidecar{c.Sidecars[0], bench.Cluster{Cluster: c}}, nil
}

// secrets returns the variables that replace the random token and password of init's file.
func secrets(c *localcluster.Cluster) []string {
	return []string{"RINGSIDE_TOKEN=" + c.Token, "RINGSIDE_POSTGRES_PASSWORD=" + owner}
}

// propose returns the file that `init --sql` prints for a sidecar.
func (d dropIn) propose(ctx context.Context, c *localcluster.Cluster, s *localcluster.Sidecar) (string, error) {
	args := []string{
		"init", "--sql", "--postgres", c.Catalog(), "--name", s.Name, "--data-dir", filepath.Join(c.Dir, s.Name),
		"--listen", s.Redis, "--sql-listen", s.Postgres, "--admin", s.Admin, "--gossip", s.Gossip,
	}
	for _, cache := range c.Caches {
		args = append(args, "--redis", cache.Addr())
	}
	for _, seed := range s.Join {
		args = append(args, "--join", seed)
	}
	var warnings bytes.Buffer
	command := exec.CommandContext(ctx, d.binary, args...)
	command.Env, command.Stderr = append(os.Environ(), secrets(c)...), &warnings
	file, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", command, err, &warnings)
	}
	return d.amend(string(file), c.Shards[0]), nil
}

// amend adds the settings that init does not write.
func (d dropIn) amend(file string, home *localcluster.Shard) string {
	if d.pprof {
		file = strings.Replace(file, "\nadmin:\n", "\nadmin:\n  pprof: true\n", 1)
	}
	if d.standby {
		const budget = "\n    max_connections:"
		file = strings.Replace(file, budget, fmt.Sprintf("\n    replicas: [%q]%s", home.Replica.DSN(), budget), 1)
		file = strings.Replace(file, "\npostgres:\n", "\npostgres:\n  replica_reads: true\n", 1)
	}
	return file
}
