package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/loadtest/internal/bench"
)

const (
	shardCount = 3
	tenants    = 500
	// role is the endpoint's user. The direct connections that are timed have it too.
	role = "app"
	// columns are those of every table.
	columns = "(tenant int, id bigint, kind int, amount numeric(8,2), name text, primary key (tenant, id))"
)

// A shard is one server, with the connections to it.
type shard struct {
	admin, direct *pgx.Conn
	tenants       []int32 // those that it owns
}

// rig is three shards and a sidecar.
type rig struct {
	bench.Runner
	o        options
	cluster  bench.Cluster
	sidecar  *localcluster.Sidecar
	endpoint *pgx.Conn
	shards   [shardCount]shard
	created  map[string]bool // the sharded tables
}

func (r *rig) start(ctx context.Context) (err error) {
	c := r.ClusterOptions(r.o.BasePort)
	c.Shards = shardCount
	c.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: role}}}
	c.Config = "invalidation: off\n" // otherwise the shards decode the log of one turn during the next
	if r.cluster, err = r.StartCluster(ctx, c); err != nil {
		return err
	}
	r.sidecar = r.cluster.Sidecars[0]
	for i, server := range r.cluster.Shards {
		if err := r.connectShard(ctx, &r.shards[i], server); err != nil {
			return err
		}
	}
	r.endpoint, err = r.Connect(ctx, r.sidecar.DSN())
	return err
}

func (r *rig) connectShard(ctx context.Context, s *shard, server *localcluster.Shard) error {
	dsn, err := bench.AsRole(server.DSN(), role)
	if err != nil {
		return err
	}
	if s.direct, err = r.Connect(ctx, dsn); err != nil {
		return err
	}
	if s.admin, err = r.Connect(ctx, server.DSN()); err != nil {
		return err
	}
	return s.admin.QueryRow(ctx, `select array(select i from generate_series(0, $1::int - 1) i
		join ringside.ownership on vnode = ringside.vnode(i::text) where state = 'owned')`, tenants).Scan(&s.tenants)
}

// onShards calls do for all shards at once.
func (r *rig) onShards(do func(i int, s shard) error) error {
	_, err := bench.Together(shardCount, func(i int) error { return do(i, r.shards[i]) })
	return err
}

// create makes a sharded table with so many rows, unless an earlier measure has.
func (r *rig) create(ctx context.Context, table string, rows int) error {
	if r.created[table] {
		return nil
	}
	if err := r.onShards(func(_ int, s shard) error {
		return execute(ctx, s.admin, "create table public."+table+columns)
	}); err != nil {
		return err
	}
	if err := r.cluster.Change(ctx, "table", "shard", "public."+table, "--by", "tenant"); err != nil {
		return err
	}
	r.created[table] = true
	return r.onShards(func(_ int, s shard) error {
		if err := execute(ctx, s.admin, "set session_replication_role = replica"); err != nil { // spares the guard
			return err
		}
		if _, err := s.admin.Exec(ctx, `insert into public.`+table+`
			select tenant, id, id % 7, id * 7919 % 100003 / 100.0, 'event ' || id * 104729 % 1000003
			from unnest($1::int[]) tenant, generate_series(tenant, $2::int8 - 1, $3) id`,
			s.tenants, rows, tenants); err != nil {
			return err
		}
		return execute(ctx, s.admin, "vacuum analyze public."+table, "checkpoint")
	})
}

func execute(ctx context.Context, conn *pgx.Conn, statements ...string) error {
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// alternate returns the seconds that each turn has taken, by round. after follows each turn, and is not timed.
func (r *rig) alternate(after func(turn int) error, turns ...func() error) ([]bench.Series[float64], error) {
	rounds := bench.Rounds{Count: r.o.Rounds, WarmUp: 1, Rotate: true}
	return bench.Interleave(rounds, len(turns), func(i int) (float64, error) {
		ms, err := bench.Millis(turns[i])
		if err != nil {
			return 0, err
		}
		return ms / 1e3, after(i)
	})
}
