package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// turnSeconds is long enough for the logins of pgbench's clients to be under a hundredth of a turn.
	turnSeconds    = 2
	profileSeconds = 10
)

// turn is the result of one run of a load.
type turn struct {
	transactions, rate float64                     // the rate is per second
	processor, shard   float64                     // us per transaction, of the proxy and of the server's sessions
	grown              func(metric string) float64 // the increase of the sidecar's counters; only for the caches
}

func (t turn) proxyTime() float64 { return t.processor }

var (
	compareRate  = bench.Comparison(func(t turn) float64 { return t.rate }, "%.0f : %.0f tps")
	compareProxy = bench.Comparison(turn.proxyTime, "%.1f : %.1f us")
	compareShard = bench.Comparison(func(t turn) float64 { return t.shard }, "%.1f : %.1f us")
)

func pgbench(mode string) bench.Pgbench {
	return bench.Pgbench{Script: []string{"-S"}, Mode: mode, Clients: clients}
}

// load returns the work of one turn, which notes its transactions in t.
func (r *rig) load(ctx context.Context, dsn, mode string, t *turn) func() error {
	return func() (err error) {
		t.transactions, t.rate, err = pgbench(mode).Run(ctx, dsn, turnSeconds*r.o.Scale)
		return err
	}
}

// selects compares pgbench -S in one of its query modes.
func (r *rig) selects(mode string) gauge.Measure {
	return gauge.Measure{Name: mode, Run: func(ctx context.Context) ([]gauge.Figure, error) {
		proxies := []proxy{r.ringside(), r.pgbouncer()}
		for _, p := range proxies { // opens the sessions and fills the caches
			if _, _, err := pgbench(mode).Run(ctx, p.dsn, turnSeconds); err != nil {
				return nil, err
			}
		}
		got, err := bench.Interleave(bench.Rounds{Count: r.o.Rounds, Rotate: true}, len(proxies),
			func(i int) (turn, error) { return r.turn(ctx, proxies[i], mode) })
		if err != nil {
			return nil, err
		}
		return bench.Against(describe(r.pooler),
			compareProxy("processor time", gauge.Limit{Most: 1.4}, got[0], got[1]),
			compareRate("throughput", gauge.Limit{}, got[0], got[1]),
			compareShard("the shard's processor time", gauge.Limit{}, got[0], got[1]),
		), r.sidecar.profileTurn(ctx, r.o.Profiles, mode, pgbench(mode).Run)
	}}
}

// turn runs pgbench once through a proxy.
func (r *rig) turn(ctx context.Context, p proxy, mode string) (t turn, _ error) {
	read := func() (map[int]time.Duration, error) { return r.processorTimes(ctx, p) }
	before, after, err := bench.Around(read, r.load(ctx, p.dsn, mode, &t))
	for pid, used := range after {
		each := float64((used - before[pid]).Microseconds()) / t.transactions // a new session began at 0
		if pid == p.pid {
			t.processor = each
		} else {
			t.shard += each
		}
	}
	return t, err
}

// processorTimes returns what the proxy and each session of the role have used so far, by process id.
func (r *rig) processorTimes(ctx context.Context, p proxy) (map[int]time.Duration, error) {
	rows, _ := r.shard.Query(ctx, "select pid from pg_stat_activity where usename = $1", role) // rows has the error
	sessions, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return nil, err
	}
	times := bench.ProcessorTimes(sessions)
	times[p.pid], err = childproc.ProcessorTime(p.pid)
	return times, err
}
