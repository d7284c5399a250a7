package main

import (
	"context"
	"slices"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/local/localcluster"
	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// restSidecars is enough for one sidecar that neither reads a WAL nor watches the schema for the others.
	restSidecars = 4
	// restSettle lets the work that follows a start end.
	restSettle = 15 * time.Second
	// restRound is the period of the rarest work that counts, gossip's exchange of its whole state.
	restRound = 10 * time.Second
)

// restUsage is the processor time of each sidecar of a cluster in one round, in milliseconds a second.
type restUsage []float64

func (u restUsage) least() float64 { return slices.Min(u) }

func (u restUsage) mean() (mean float64) {
	for _, used := range u {
		mean += used / float64(len(u))
	}
	return mean
}

// atRest measures the processor time of sidecars without clients, on the given number of shards. With shards they have
// both ports, two keyspaces and two cached tables. The cluster of --before runs during the same seconds.
func (r *testbed) atRest(shards int) func(context.Context) ([]gauge.Figure, error) {
	return func(ctx context.Context) ([]gauge.Figure, error) {
		programs := []string{r.Binary}
		if r.before != nil {
			programs = append(programs, r.o.Before)
		}
		var sidecars []*localcluster.Sidecar
		for i, program := range programs {
			o := r.ClusterOptions(r.o.BasePort + i*clusterPorts)
			o.Binary, o.Caches, o.Sidecars = program, serverCount, restSidecars
			o.CachesOnly, o.Shards, o.Endpoint = shards == 0, max(shards, 1), &localcluster.Endpoint{Books: true}
			cluster, err := r.StartCluster(ctx, o)
			if err != nil {
				return nil, err
			}
			sidecars = append(sidecars, cluster.Sidecars...)
		}
		if err := wait.Sleep(ctx, r.scaled(restSettle)); err != nil {
			return nil, err
		}
		var ours, theirs bench.Series[restUsage]
		for range r.o.Rounds {
			used, err := usageDuring(ctx, r.scaled(restRound), sidecars)
			if err != nil {
				return nil, err
			}
			ours, theirs = append(ours, used[:restSidecars]), append(theirs, used[restSidecars:])
		}
		return []gauge.Figure{
			r.judgeRest("the sidecar that does least", restUsage.least, ours, theirs),
			r.judgeRest("the mean of all", restUsage.mean, ours, theirs),
		}, nil
	}
}

func (r *testbed) judgeRest(what string, of func(restUsage) float64, ours, theirs bench.Series[restUsage]) gauge.Figure {
	if r.before == nil {
		return gauge.Judge("ms of processor time a second, "+what, gauge.Limit{}, ours.Each(of), "no ratio without --before")
	}
	figure := bench.Compare("processor time, "+what, gauge.Limit{}, ours.Each(of), theirs.Each(of), "%.1f : %.1f ms/s")
	return figure.Against(r.before.settings)
}

// usageDuring waits for d, and returns what the sidecars have used meanwhile.
func usageDuring(ctx context.Context, d time.Duration, sidecars []*localcluster.Sidecar) (restUsage, error) {
	read := func() (times []time.Duration, _ error) {
		for _, s := range sidecars {
			used, err := childproc.ProcessorTime(s.PID())
			if err != nil {
				return nil, err
			}
			times = append(times, used)
		}
		return times, nil
	}
	began := time.Now()
	before, after, err := bench.Around(read, func() error { return wait.Sleep(ctx, d) })
	if err != nil {
		return nil, err
	}
	elapsed := time.Since(began)
	usage := make(restUsage, len(sidecars))
	for i := range usage {
		usage[i] = 1e3 * (after[i] - before[i]).Seconds() / elapsed.Seconds()
	}
	return usage, nil
}
