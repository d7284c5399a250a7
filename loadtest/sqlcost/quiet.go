package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"ringside/internal/local/childproc"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// quietRate is the requests a second of a pod that is not busy. Each finds the proxy asleep.
	quietRate   = 200
	quietSelect = "select * from notes where id = 1"
)

// quietTurn is what a request has cost a process, its upkeep included.
type quietTurn struct {
	processor, latency float64 // microseconds; the latency is the median
	wakeUps            float64
}

var (
	compareQuietTime    = bench.Comparison(func(t quietTurn) float64 { return t.processor }, "%.0f : %.0f us")
	compareQuietLatency = bench.Comparison(func(t quietTurn) float64 { return t.latency }, "%.0f : %.0f us")
	compareWakeUps      = bench.Comparison(quietTurn.woken, "%.2f : %.2f")
)

func (t quietTurn) woken() float64 { return t.wakeUps }

// A quietLoad sends one request at a time to a process.
type quietLoad struct {
	pid  int
	send func() error
}

// quiet measures hits at quietRate beside PgBouncer. Beside a --baseline it also measures GETs of a plain key.
func (r results) quiet(ctx context.Context) ([]gauge.Figure, error) {
	tables := tablesOf(hitSchema)
	builds, err := r.startBuilds(ctx, tables)
	if err != nil {
		return nil, err
	}
	pooler, err := r.servers(tables).startPgBouncer(ctx)
	if err != nil {
		return nil, err
	}
	proxies := []proxy{{pooler.DSN(), pooler.PID()}}
	for _, s := range builds {
		proxies = append(proxies, proxy{s.DSN(), s.PID()})
	}
	var selects []bench.Series[quietTurn]
	grown, err := builds[0].metricsGrowth(ctx, func() (err error) {
		selects, err = r.quietSelects(ctx, proxies)
		return err
	})
	if err != nil {
		return nil, err
	}
	theirs, ours := selects[0], selects[1]
	hits := 100 * grown(resultHitsMetric) / float64((r.o.Rounds+1)*r.quietRequests())
	figures := []gauge.Figure{
		compareQuietTime("a hit's processor time", gauge.Limit{Most: 1.85}, ours, theirs).Against(describe(pooler)),
		gauge.Judge("a hit's wake-ups", gauge.Limit{Most: 2.8}, ours.Each(quietTurn.woken),
			"PgBouncer has %.2f", theirs.Median(quietTurn.woken)),
		gauge.Judge("% hits", gauge.Limit{Least: 95}, []float64{hits}, "of the statements"),
	}
	if r.o.Baseline == "" {
		return figures, nil
	}
	gets, err := r.quietGets(ctx, builds)
	if err != nil {
		return nil, err
	}
	figures = append(figures, r.besideBaseline("a hit", ours, selects[2])...)
	return append(figures, r.besideBaseline("a GET", gets[0], gets[1])...), nil
}

func (r results) besideBaseline(request string, ours, theirs bench.Series[quietTurn]) []gauge.Figure {
	noWorse := gauge.Limit{Most: 1.1}
	return bench.Against(r.o.Baseline,
		compareQuietTime(request+" beside the baseline, processor time", noWorse, ours, theirs),
		compareWakeUps(request+" beside the baseline, wake-ups", noWorse, ours, theirs),
		compareQuietLatency(request+" beside the baseline, latency", noWorse, ours, theirs),
	)
}

func (r results) quietSelects(ctx context.Context, proxies []proxy) ([]bench.Series[quietTurn], error) {
	var loads []quietLoad
	for _, p := range proxies {
		c, err := newClient(ctx, r.runner, p.dsn, 0)
		if err != nil {
			return nil, err
		}
		loads = append(loads, quietLoad{p.pid, func() error {
			c.ask(ctx, quietSelect)
			return c.err
		}})
	}
	return r.interleaveQuiet(loads)
}

func (r results) quietGets(ctx context.Context, builds []sidecar) ([]bench.Series[quietTurn], error) {
	var loads []quietLoad
	for _, s := range builds {
		conns, err := r.runner.Dial(ctx, 1, s.Redis)
		if err == nil {
			_, err = conns[0].Ask("SET", "greeting", "hello")
		}
		if err != nil {
			return nil, err
		}
		loads = append(loads, quietLoad{s.PID(), func() error {
			_, err := conns[0].Ask("GET", "greeting")
			return err
		}})
	}
	return r.interleaveQuiet(loads)
}

func (r results) quietRequests() int { return r.o.Scaled(turnSeconds * quietRate) }

func (r results) interleaveQuiet(loads []quietLoad) ([]bench.Series[quietTurn], error) {
	return bench.Interleave(bench.Rounds{Count: r.o.Rounds, WarmUp: 1, Rotate: true}, len(loads),
		func(i int) (quietTurn, error) { return loads[i].turn(r.quietRequests()) })
}

// turn sends requests at random intervals, as independent users do. The intervals are the same in each turn.
func (l quietLoad) turn(requests int) (quietTurn, error) {
	var millis []float64
	before, after, err := bench.Around(l.totals, func() error {
		random, due := rand.New(rand.NewPCG(1, 1)), time.Now()
		for range requests {
			due = due.Add(time.Duration(random.ExpFloat64() * float64(time.Second/quietRate)))
			time.Sleep(time.Until(due))
			took, err := bench.Millis(l.send)
			if err != nil {
				return err
			}
			millis = append(millis, took)
		}
		return nil
	})
	if err != nil {
		return quietTurn{}, err
	}
	return quietTurn{
		processor: (after.processor - before.processor) / float64(requests),
		wakeUps:   (after.wakeUps - before.wakeUps) / float64(requests),
		latency:   1e3 * gauge.Median(millis),
	}, nil
}

// totals returns what the process has used since its start.
func (l quietLoad) totals() (quietTurn, error) {
	used, timeErr := childproc.ProcessorTime(l.pid)
	wakeUps, countErr := wakeUpsOf(l.pid)
	return quietTurn{processor: float64(used.Microseconds()), wakeUps: float64(wakeUps)}, errors.Join(timeErr, countErr)
}
