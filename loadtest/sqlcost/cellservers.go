package main

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/loadtest/internal/bench"
)

// cellServers starts the two sides of a cell. The runner stops them.
type cellServers struct {
	runner  *bench.Runner
	cell    cell
	latency *bench.Latency
	binary  string // of ringside; empty: the runner's
}

// startAlone starts a server that ringside never touches.
func (s cellServers) startAlone(ctx context.Context) (*realpg.Server, error) {
	server, err := realpg.Start(ctx, realpg.Options{Settings: map[string]string{"wal_level": "replica"}}) // the default
	if err != nil {
		return nil, err
	}
	s.runner.Defer(server.Stop)
	if err := s.createTables(ctx, server, true); err != nil {
		return nil, err
	}
	return server, vacuum(ctx, server)
}

// startPgBouncer starts PgBouncer in front of such a server.
func (s cellServers) startPgBouncer(ctx context.Context) (*realpgbouncer.Pooler, error) {
	server, err := s.startAlone(ctx)
	if err != nil {
		return nil, err
	}
	dsn, err := s.pathTo(server)
	if err == nil {
		dsn, err = bench.AsRole(dsn, role)
	}
	if err != nil {
		return nil, err
	}
	pooler, err := newPooler(dsn)
	if err == nil {
		s.runner.Defer(pooler.Stop)
	}
	return pooler, err
}

// startPeer starts what the cell compares ringside with, and describes it for the report.
func (s cellServers) startPeer(ctx context.Context, o *options) (_ proxy, description string, _ error) {
	if o.Baseline == "" {
		pooler, err := s.startPgBouncer(ctx)
		if err != nil {
			return proxy{}, "", err
		}
		return proxy{pooler.DSN(), pooler.PID()}, describe(pooler), nil
	}
	s.binary = o.Baseline
	baseline, err := s.startRingside(ctx, o.BasePort+secondCluster)
	if err != nil {
		return proxy{}, "", err
	}
	return proxy{baseline.DSN(), baseline.PID()}, o.Baseline + ", in the same layout", nil
}

// startRingside starts a cluster of one sidecar, with the tables in the cell's layout.
func (s cellServers) startRingside(ctx context.Context, basePort int) (sidecar, error) {
	var shared string // the configuration, which is known when the servers run
	o := clusterOptions(s.runner, basePort)
	o.Binary = cmp.Or(s.binary, o.Binary)
	o.Shards = s.cell.layout.shards
	o.Render = func(own *localcluster.Sidecar) string {
		return own.OwnConfig("") + shared + fmt.Sprintf(
			"postgres: { listen: %q, users: [{ name: %s, password: %[2]s }] }\n", own.Postgres, role)
	}
	c, err := localcluster.StartServers(ctx, o)
	if err != nil {
		return sidecar{}, err
	}
	s.runner.Defer(c.Stop)
	for i, shard := range c.Shards {
		if err := s.createTables(ctx, shard.Server, i == 0); err != nil {
			return sidecar{}, err
		}
	}
	if shared, err = s.config(c); err != nil {
		return sidecar{}, err
	}
	ours := sidecar{c.NewSidecar("a1", 1), bench.Cluster{Cluster: c}}
	c.Sidecars = append(c.Sidecars, ours.Sidecar)
	if err := ours.Start(ctx); err != nil {
		return sidecar{}, err
	}
	return ours, s.distribute(ctx, ours.cluster)
}

// distribute places the tables if the layout is sharded, and leaves each shard vacuumed.
func (s cellServers) distribute(ctx context.Context, c bench.Cluster) error {
	if s.cell.layout.sharded {
		for _, name := range s.cell.references {
			if err := c.Change(ctx, "table", "reference", "public."+name); err != nil {
				return err
			}
		}
		for _, t := range s.cell.tables {
			if err := c.Change(ctx, "table", "shard", "public."+t.name, "--by", t.shardBy); err != nil {
				return err
			}
		}
	}
	for _, shard := range c.Shards {
		if err := vacuum(ctx, shard.Server); err != nil {
			return err
		}
	}
	return nil
}

// config returns the servers and keyspaces of the sidecar's configuration.
func (s cellServers) config(c *localcluster.Cluster) (string, error) {
	var b strings.Builder
	cache, err := s.addrOf(c.Caches[0].Addr())
	if err != nil {
		return "", err
	}
	fmt.Fprintf(&b, "caches: [{ name: c1, addr: %q }]\n", cache)
	for i, shard := range c.Shards {
		dsn, err := s.pathTo(shard.Server)
		if err != nil {
			return "", err
		}
		if i == 0 {
			fmt.Fprintf(&b, "catalog: { dsn: %q }\nshards:\n", dsn)
		}
		fmt.Fprintf(&b, "  - { name: %s, dsn: %q, max_connections: %d }\n", shard.Name, dsn, budget)
	}
	if s.cell.layout.cached {
		b.WriteString("keyspaces:\n")
		for _, t := range s.cell.tables {
			fmt.Fprintf(&b, "  - { name: %s, pattern: \"%[1]s:{%s:int}\", table: public.%[1]s, ttl: 10h, "+
				"sql_reads: cached }\n", t.name, t.key)
		}
	}
	return b.String(), nil
}

// createTables gives a new server the workload's tables, and the role that the clients use.
func (s cellServers) createTables(ctx context.Context, server *realpg.Server, filled bool) error {
	if err := s.cell.create(ctx, server.DSN(), filled); err != nil {
		return err
	}
	_, err := ask(ctx, server.DSN(), fmt.Sprintf(`create role %s login;
		grant all on all tables in schema public to %[1]s; grant all on all sequences in schema public to %[1]s`, role))
	return err
}

// addrOf returns the address by which a proxy reaches a server. Only a cell with latency pays for a relay.
func (s cellServers) addrOf(server string) (string, error) {
	if s.cell.latency == 0 {
		return server, nil
	}
	return s.runner.Delayed(server, s.latency)
}

// pathTo is addrOf for a server's DSN.
func (s cellServers) pathTo(server *realpg.Server) (string, error) {
	u, err := url.Parse(server.DSN())
	if err != nil {
		return "", err
	}
	u.Host, err = s.addrOf(u.Host)
	return u.String(), err
}

// vacuum does now what the server would otherwise do during a turn.
func vacuum(ctx context.Context, server *realpg.Server) (err error) {
	if _, err = ask(ctx, server.DSN(), "vacuum analyze"); err == nil {
		_, err = ask(ctx, server.DSN(), "checkpoint")
	}
	return err
}

// ask runs SQL in a session of its own, and returns the first value of its first answer, if that has a row.
func ask(ctx context.Context, dsn, sql string) (string, error) {
	conn, err := pgconn.Connect(ctx, dsn)
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return "", fmt.Errorf("%s: %w", sql, err)
	}
	if len(results[0].Rows) == 0 {
		return "", nil
	}
	return string(results[0].Rows[0][0]), nil
}
