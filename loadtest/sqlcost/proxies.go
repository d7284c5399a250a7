package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpgbouncer"
	"ringside/loadtest/internal/bench"
)

const (
	// sessions is how many each proxy may have on a server.
	sessions = 16
	// budget is the shard's max_connections that leaves the endpoint so many.
	budget = 22
	// role is the endpoint's user, as which both proxies log in to their servers.
	role = "app"
)

// quietPgBouncer turns off what PgBouncer does by default and a transaction does not need. It checks no password.
var quietPgBouncer = []string{"log_connections = 0", "log_disconnections = 0", "log_stats = 0", "server_check_query ="}

// proxy is one of the contestants.
type proxy struct {
	dsn string
	pid int
}

func newPooler(dsn string) (*realpgbouncer.Pooler, error) {
	o := realpgbouncer.Options{PoolSize: sessions, MaxClients: 10_000, Settings: quietPgBouncer}
	return realpgbouncer.New(dsn, o)
}

// describe returns PgBouncer's version and settings, for the report.
func describe(p *realpgbouncer.Pooler) string {
	return fmt.Sprintf("%s, pool_mode = transaction, default_pool_size = %d, auth_type = trust, %s",
		p.Version(), sessions, strings.Join(quietPgBouncer, ", "))
}

func clusterOptions(r *bench.Runner, basePort int) localcluster.Options {
	o := r.ClusterOptions(basePort)
	o.MaxConnections, o.Pprof = budget, true
	o.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: role}}}
	return o
}

// sidecar is the first one of its cluster.
type sidecar struct {
	*localcluster.Sidecar
	cluster bench.Cluster
}

// pprof returns one of the sidecar's profiles.
func (s sidecar) pprof(ctx context.Context, query string) (string, error) {
	return s.cluster.Page(ctx, s.Sidecar, "/debug/pprof/"+query)
}

// saveProfile writes a profile into a folder.
func (s sidecar) saveProfile(ctx context.Context, dir, name, query string) error {
	profile, err := s.pprof(ctx, query)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name+".pprof"), []byte(profile), 0o644)
}

// profileTurn writes a CPU profile into dir, unless that is empty. It takes a turn of its own, because profiling costs
// processor time.
func (s sidecar) profileTurn(ctx context.Context, dir, name string, run load) error {
	if dir == "" {
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.saveProfile(ctx, dir, name, fmt.Sprint("profile?seconds=", profileSeconds)) })
	group.Go(func() error {
		_, _, err := run(ctx, s.DSN(), profileSeconds)
		return err
	})
	return group.Wait()
}
