package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpgbouncer"
	"ringside/loadtest/internal/bench"
)

// clients is the number of pgbench's clients on a rig.
const clients = sessions

// rig is one shard with both proxies in front of it.
type rig struct {
	bench.Runner
	o       options
	cluster bench.Cluster
	sidecar sidecar
	pooler  *realpgbouncer.Pooler
	shard   *pgx.Conn
	direct  string // the DSN of the shard itself, as the endpoint's user
}

func (r *rig) start(ctx context.Context) (err error) {
	if r.cluster, err = r.StartCluster(ctx, clusterOptions(&r.Runner, r.o.BasePort)); err != nil {
		return err
	}
	r.sidecar = sidecar{r.cluster.Sidecars[0], r.cluster}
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
	err := errors.Join(r.stopPooler(), bench.Restart(ctx, r.sidecar.Sidecar))
	if err == nil {
		r.pooler, err = newPooler(r.direct)
	}
	return err
}

func (r *rig) ringside() proxy  { return proxy{r.sidecar.DSN(), r.sidecar.PID()} }
func (r *rig) pgbouncer() proxy { return proxy{r.pooler.DSN(), r.pooler.PID()} }

func (r *rig) stopPooler() error {
	if r.pooler == nil {
		return nil
	}
	return r.pooler.Stop()
}
