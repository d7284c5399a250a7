package main

import (
	"context"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
	"ringside/loadtest/internal/bench"
)

// A database is one side of a comparison of fixed work: a cluster, or PostgreSQL alone.
type database struct {
	dsn     string
	servers []*realpg.Server
	meters  serverMeters
}

// A trial has the same tables in a cluster and on a server that ringside never touches.
type trial struct {
	runner       *bench.Runner
	rounds       int
	sidecar      sidecar
	ours, direct database
}

// spent is what the servers of a database have spent on one turn.
type spent struct {
	servers  []serverTime // for each request
	requests int
	took     time.Duration
}

// total adds the servers up.
func (s spent) total() (sum serverTime) {
	for _, t := range s.servers {
		sum.sessions += t.sessions
		sum.whole += t.whole
	}
	return sum
}

// startTrial starts both sides. r stops them.
func startTrial(ctx context.Context, r *bench.Runner, o *options, w workload, l layout) (_ *trial, err error) {
	t := &trial{runner: r, rounds: o.Rounds}
	servers := cellServers{runner: r, cell: cell{workload: w, layout: l}}
	if t.sidecar, err = servers.startRingside(ctx, o.BasePort); err != nil {
		return nil, err
	}
	shards := each.Map(t.sidecar.cluster.Shards, func(s *localcluster.Shard) *realpg.Server { return s.Server })
	if t.ours, err = newDatabase(ctx, r, t.sidecar.DSN(), shards...); err != nil {
		return nil, err
	}
	alone, err := servers.startAlone(ctx)
	if err != nil {
		return nil, err
	}
	dsn, err := bench.AsRole(alone.DSN(), role)
	if err != nil {
		return nil, err
	}
	t.direct, err = newDatabase(ctx, r, dsn, alone)
	return t, err
}

func newDatabase(ctx context.Context, r *bench.Runner, dsn string, servers ...*realpg.Server) (database, error) {
	meters, err := newServerMeters(ctx, r, servers...)
	return database{dsn, servers, meters}, err
}

// bypassingSidecar returns the trial with clients that connect to the cluster's home shard.
func (t trial) bypassingSidecar() (_ *trial, err error) {
	t.ours.dsn, err = bench.AsRole(t.ours.servers[0].DSN(), role)
	return &t, err
}

// compare has the two sides take turns at the same requests. deal returns those of a round.
// parameters are added to the clients' DSN.
func (t *trial) compare(ctx context.Context, parameters string, deal func(round int) []send) (
	ours, direct bench.Series[spent], err error,
) {
	sides := []database{t.ours, t.direct}
	crowds, rounds := make([]crowd, len(sides)), make([]int, len(sides))
	for i, side := range sides {
		if crowds[i], err = newCrowd(ctx, t.runner, side.dsn+parameters); err != nil {
			return nil, nil, err
		}
	}
	got, err := bench.Interleave(bench.Rounds{Count: t.rounds, WarmUp: 1, Rotate: true}, len(sides),
		func(i int) (spent, error) {
			rounds[i]++
			return sides[i].turn(ctx, crowds[i], deal(rounds[i]))
		})
	if err != nil {
		return nil, nil, err
	}
	return got[0], got[1], nil
}

func (d database) turn(ctx context.Context, clients crowd, requests []send) (spent, error) {
	begun := time.Now()
	times, err := d.meters.during(ctx, func() error { return clients.sendAll(ctx, requests) })
	perRequest := each.Map(times, func(t serverTime) serverTime { return t.per(len(requests)) })
	return spent{servers: perRequest, requests: len(requests), took: time.Since(begun)}, err
}
