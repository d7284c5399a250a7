package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/tabletoken"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	resultHitsMetric     = "ringside_sql_result_hits_total"
	resultNearHitsMetric = "ringside_sql_result_near_hits_total"

	// secondCluster is how far its ports are from those of the first.
	secondCluster = 1000
	// pauseLimit bounds the time until ringside has paused the tables of a load that only writes.
	pauseLimit = 3 * time.Minute

	directPeer   = "PostgreSQL, with a session for each client"
	uncachedPeer = "ringside without cached tables"
)

// results has the measures of cached results. Each starts servers of its own, and stops them.
type results struct {
	runner *bench.Runner
	o      *options
}

func (r results) measures() []gauge.Measure {
	return []gauge.Measure{
		r.runner.Scoped("results-join", r.hotJoin(3)),
		r.runner.Scoped("results-near", r.hotJoin(5, "--near", "5ms")),
		r.runner.Scoped("results-misses", r.misses),
		r.runner.Scoped("results-tpcb", r.pausedTables),
		r.runner.Scoped("results-pages", r.pages),
		r.runner.Scoped("results-hit", r.hitCost),
		r.runner.Scoped("results-quiet", r.quiet),
		r.runner.Scoped("busy-timeline", r.busy(timeline())),
		r.runner.Scoped("busy-tenants", r.busy(tenants())),
		r.runner.Scoped("busy-wiki", r.busy(wiki())),
		r.runner.Scoped("busy-commits", r.commits),
		r.runner.Scoped("standby-search", r.busy(searches())),
		r.runner.Scoped("standby-tenants", r.busy(tenants().withStandby(0.2))),
		r.runner.Scoped("standby-wiki", r.busy(wiki().withStandby(0.4))),
		r.runner.Scoped("standby-faults", r.standbyFaults),
	}
}

func (r results) servers(w workload) cellServers {
	return cellServers{runner: r.runner, cell: cell{workload: w, layout: plain}}
}

// startCached starts a cluster with all tables enrolled. flags are those of `table cache`.
func (r results) startCached(ctx context.Context, w workload, flags ...string) (sidecar, error) {
	ours, err := r.servers(w).startRingside(ctx, r.o.BasePort)
	if err == nil {
		err = ours.cluster.Change(ctx, append([]string{"table", "cache", "--all"}, flags...)...)
	}
	return ours, err
}

// startPair adds a cluster that has no table enrolled.
func (r results) startPair(ctx context.Context, w workload) (ours, uncached sidecar, err error) {
	if ours, err = r.startCached(ctx, w); err == nil {
		uncached, err = r.servers(w).startRingside(ctx, r.o.BasePort+secondCluster)
	}
	return ours, uncached, err
}

// dropIn describes the smallest cluster of the program under test.
func (r results) dropIn(tables workload) dropIn {
	return dropIn{
		binary: r.runner.Binary, basePort: r.o.BasePort, caches: 1, sidecars: 1,
		tables: tables, pprof: r.o.Profiles != "",
	}
}

// startBuilds starts such a cluster, and a second one for the program of --baseline, if there is one.
func (r results) startBuilds(ctx context.Context, tables workload) ([]sidecar, error) {
	d := r.dropIn(tables)
	ours, err := d.start(ctx, r.runner)
	if err != nil || r.o.Baseline == "" {
		return []sidecar{ours}, err
	}
	d.binary, d.basePort = r.o.Baseline, r.o.BasePort+secondCluster
	baseline, err := d.start(ctx, r.runner)
	return []sidecar{ours, baseline}, err
}

// startDirect starts PostgreSQL alone, and returns it with the clients' DSN.
func (r results) startDirect(ctx context.Context, w workload) (*realpg.Server, string, error) {
	server, err := r.servers(w).startAlone(ctx)
	if err != nil {
		return nil, "", err
	}
	dsn, err := bench.AsRole(server.DSN(), role)
	return server, dsn, err
}

// interleave has a load take turns between our sidecar and a peer.
func (r results) interleave(ctx context.Context, run load, ours sidecar, peer string) ([]bench.Series[turn], error) {
	return bench.Interleave(bench.Rounds{Count: r.o.Rounds, WarmUp: 1, Rotate: true}, 2, func(i int) (t turn, err error) {
		t.grown, err = ours.metricsGrowth(ctx, func() (err error) {
			t.transactions, t.rate, err = run(ctx, []string{ours.DSN(), peer}[i], turnSeconds*r.o.Scale)
			return err
		})
		return t, err
	})
}

// hotJoin compares a join that always hits with PostgreSQL itself. Prepared statements are the server's best case.
func (r results) hotJoin(target float64, flags ...string) func(context.Context) ([]gauge.Figure, error) {
	return func(ctx context.Context) (figures []gauge.Figure, _ error) {
		ours, err := r.startCached(ctx, tracker(), flags...)
		if err != nil {
			return nil, err
		}
		_, direct, err := r.startDirect(ctx, tracker())
		if err != nil {
			return nil, err
		}
		name, hits := "results-join", resultHitsMetric
		if len(flags) > 0 {
			name, hits = "results-near", resultNearHitsMetric
		}
		for _, mode := range []string{"simple", "prepared"} {
			got, err := r.interleave(ctx, script(r.runner, hotJoinScript, mode), ours, direct)
			if err != nil {
				return nil, err
			}
			figures = append(figures,
				compareRate("throughput, "+mode, gauge.Limit{Least: target}, got[0], got[1]).Against(directPeer),
				gauge.Judge("% hits, "+mode, gauge.Limit{Least: 99}, got[0].Each(percentOf(hits)), "by %s", hits))
		}
		return figures, ours.profileTurn(ctx, r.o.Profiles, name, script(r.runner, hotJoinScript, "prepared"))
	}
}

// misses measures what enrolled tables cost a load that never repeats a statement.
func (r results) misses(ctx context.Context) ([]gauge.Figure, error) {
	ours, uncached, err := r.startPair(ctx, tracker())
	if err != nil {
		return nil, err
	}
	run := script(r.runner, coldJoinScript, "prepared")
	got, err := r.interleave(ctx, run, ours, uncached.DSN())
	if err != nil {
		return nil, err
	}
	return []gauge.Figure{
		compareRate("throughput", gauge.Limit{Least: 0.9}, got[0], got[1]).Against(uncachedPeer),
		gauge.Judge("% hits", gauge.Limit{Exact: true}, got[0].Each(percentOf(resultHitsMetric)), "of the statements"),
	}, ours.profileTurn(ctx, r.o.Profiles, "results-misses", run)
}

// pausedTables measures TPC-B once ringside has paused its tables. Until then both clusters run it, so that their
// tables age alike.
func (r results) pausedTables(ctx context.Context) ([]gauge.Figure, error) {
	w := tpcb()
	ours, uncached, err := r.startPair(ctx, w)
	if err != nil {
		return nil, err
	}
	both, begun := []sidecar{ours, uncached}, time.Now()
	for paused := false; !paused; {
		if time.Since(begun) > pauseLimit {
			return nil, fmt.Errorf("TPC-B's tables were not paused within %v", pauseLimit)
		}
		_, err := bench.Together(len(both), func(i int) error {
			_, _, err := w.run(ctx, both[i].DSN(), 2*turnSeconds)
			return err
		})
		if err == nil {
			paused, err = ours.allPaused(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	took := time.Since(begun)
	for _, s := range both {
		if err := vacuum(ctx, s.cluster.Shards[0].Server); err != nil {
			return nil, err
		}
	}
	got, err := r.interleave(ctx, w.run, ours, uncached.DSN())
	if err != nil {
		return nil, err
	}
	rate := compareRate("throughput", gauge.Limit{Least: 0.9}, got[0], got[1]).Against(uncachedPeer)
	rate.Detail += fmt.Sprintf(", paused after %.0f s", took.Seconds())
	return []gauge.Figure{rate}, w.check(ctx, ours.DSN())
}

// allPaused reports whether no table has the trigger of cached results.
func (s sidecar) allPaused(ctx context.Context) (bool, error) {
	n, err := ask(ctx, s.cluster.Shards[0].DSN(), "select count(*) from pg_trigger where tgname = '"+tabletoken.Trigger+"'")
	return n == "0", err
}

// pages compares what the database spends on an application's pages, with ringside and without.
func (r results) pages(ctx context.Context) ([]gauge.Figure, error) {
	ours, err := r.startCached(ctx, tracker())
	if err != nil {
		return nil, err
	}
	alone, direct, err := r.startDirect(ctx, tracker())
	if err != nil {
		return nil, err
	}
	var sides [2]*browser
	for i, server := range []*realpg.Server{ours.cluster.Shards[0].Server, alone} {
		if sides[i], err = newBrowser(ctx, r.runner, []string{ours.DSN(), direct}[i], server); err != nil {
			return nil, err
		}
	}
	count := max(1, int(2*turnSeconds*pagesPerSecond*r.o.Scale))
	got, err := bench.Interleave(bench.Rounds{Count: r.o.Rounds, WarmUp: 2, Rotate: true}, 2, func(i int) (t turn, err error) {
		t.grown, err = ours.metricsGrowth(ctx, func() (err error) {
			t.transactions, t.shard, err = sides[i].browse(ctx, count)
			return err
		})
		return t, err
	})
	if err != nil {
		return nil, err
	}
	if sides[0].answers.Sum64() != sides[1].answers.Sum64() {
		return nil, errors.New("the pages through ringside differ from those of PostgreSQL alone")
	}
	return []gauge.Figure{
		gauge.Judge("% hits", gauge.Limit{Least: 70}, got[0].Each(percentOf(resultHitsMetric)),
			"of %.0f statements a turn", got[0].Median(func(t turn) float64 { return t.transactions })),
		compareShard("the database's processor time", gauge.Limit{Most: 0.5}, got[0], got[1]).Against(directPeer),
	}, nil
}
