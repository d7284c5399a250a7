package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/localcluster"
	"ringside/internal/realpgbouncer"
	"ringside/loadtest/internal/bench"
)

const (
	// clients is the number of pgbench's clients. Each proxy may have as many sessions.
	clients = 16
	// budget is the shard's max_connections, of which the endpoint may take as many as there are clients.
	budget = 22
	// role is the endpoint's user, as which both proxies log in to the shard.
	role = "app"
)

// quietPgBouncer turns off what PgBouncer does by default and a transaction does not need. It checks no password.
var quietPgBouncer = []string{"log_connections = 0", "log_disconnections = 0", "log_stats = 0", "server_check_query ="}

// proxy is one of the contestants.
type proxy struct {
	dsn string
	pid int
}

// rig is one shard with both proxies in front of it.
type rig struct {
	bench.Runner
	o       options
	cluster bench.Cluster
	sidecar *localcluster.Sidecar
	pooler  *realpgbouncer.Pooler
	shard   *pgx.Conn
	direct  string // the DSN of the shard itself, as the endpoint's user
	peer    string // PgBouncer's version and settings, for the report
}

func (r *rig) start(ctx context.Context) (err error) {
	c := r.ClusterOptions(r.o.BasePort)
	c.MaxConnections = budget
	c.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: role}}}
	if r.cluster, err = r.StartCluster(ctx, c); err != nil {
		return err
	}
	r.sidecar = r.cluster.Sidecars[0]
	r.sidecar.Pprof = true
	r.Defer(r.stopPooler)
	if r.direct, err = bench.AsRole(r.cluster.Shards[0].DSN(), role); err != nil {
		return err
	}
	if r.shard, err = r.Connect(ctx, r.cluster.Shards[0].AdminDSN()); err != nil {
		return err
	}
	if err := r.createAccounts(ctx); err != nil {
		return err
	}
	return r.restartProxies(ctx)
}

// createAccounts creates pgbench's tables, and shards the one that it reads.
func (r *rig) createAccounts(ctx context.Context) error {
	const inPublic = "PGOPTIONS=-c search_path=public" // the role's own schema is ringside's
	if err := bench.InitPgbench(ctx, r.cluster.Shards[0].DSN(), 1, inPublic); err != nil {
		return err
	}
	return r.cluster.Change(ctx, "table", "shard", "public.pgbench_accounts", "--by", "aid")
}

// restartProxies gives a measure fresh processes, which have no memory left over from another.
func (r *rig) restartProxies(ctx context.Context) error {
	err := errors.Join(r.stopPooler(), bench.Restart(ctx, r.sidecar))
	if err != nil {
		return err
	}
	o := realpgbouncer.Options{PoolSize: clients, MaxClients: 10_000, Settings: quietPgBouncer}
	if r.pooler, err = realpgbouncer.New(r.direct, o); err != nil {
		return err
	}
	r.peer = fmt.Sprintf("%s, pool_mode = transaction, default_pool_size = %d, auth_type = trust, %s",
		r.pooler.Version(), clients, strings.Join(quietPgBouncer, ", "))
	return nil
}

func (r *rig) ringside() proxy  { return proxy{r.sidecar.DSN(), r.sidecar.PID()} }
func (r *rig) pgbouncer() proxy { return proxy{r.pooler.DSN(), r.pooler.PID()} }

func (r *rig) stopPooler() error {
	if r.pooler == nil {
		return nil
	}
	return r.pooler.Stop()
}

// pprof returns one of the sidecar's profiles.
func (r *rig) pprof(ctx context.Context, query string) (string, error) {
	return r.cluster.Page(ctx, r.sidecar, "/debug/pprof/"+query)
}

// saveProfile writes a profile into the folder of --profiles.
func (r *rig) saveProfile(ctx context.Context, name, query string) error {
	profile, err := r.pprof(ctx, query)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.o.Profiles, name+".pprof"), []byte(profile), 0o644)
}
