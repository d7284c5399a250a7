package main

import (
	"context"
	"strings"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

const (
	largeBytes    = 1 << 20
	largeKeys     = 12
	largeClients  = 8
	largeRequests = 60 // of each client, per turn
)

// largeValues compares GET of 1 MiB through both proxies.
func (r *testbed) largeValues(ctx context.Context) ([]gauge.Figure, error) {
	value := strings.Repeat("v", largeBytes)
	requests := r.o.Scaled(largeClients*largeRequests) / largeClients
	rival, err := r.rival(ctx, largeValueMbufs, func(p *proxy) (float64, error) {
		if err := fillLarge(ctx, p.addr, value); err != nil {
			return 0, err
		}
		t, err := largeTurn(ctx, p, requests, value)
		return 1 / t.rate, err
	})
	if err != nil {
		return nil, err
	}
	sides := []*proxy{r.subject, rival}
	for _, side := range sides {
		if err := fillLarge(ctx, side.addr, value); err != nil {
			return nil, err
		}
	}
	rounds := bench.Rounds{Count: r.o.Rounds, WarmUp: 1, Rotate: true}
	got, err := bench.Interleave(rounds, len(sides), func(i int) (turn, error) {
		t, err := largeTurn(ctx, sides[i], requests, value)
		return t, failureOf(sides[i].name, err)
	})
	if err != nil {
		return nil, err
	}
	rate := bench.Comparison(func(t turn) float64 { return t.rate }, "%.0f : %.0f MiB/s")
	processor := bench.Comparison(func(t turn) float64 { return t.processor }, "%.0f : %.0f us")
	return bench.Against(rival.settings,
		rate("throughput of 1 MiB values", gauge.Limit{}, got[0], got[1]),
		processor("processor time of 1 MiB values", gauge.Limit{}, got[0], got[1]),
	), nil
}

func fillLarge(ctx context.Context, addr, value string) error {
	for _, key := range numbered("large:", largeKeys) { // one at a time, so that it can be any number
		if err := fill(ctx, addr, value, []string{key}); err != nil {
			return err
		}
	}
	return nil
}

func largeTurn(ctx context.Context, p *proxy, requests int, value string) (turn, error) {
	want := resp.AppendBulk(nil, value)
	var askers []*asker
	keys := numbered("large:", largeKeys)
	for i := range largeClients {
		a, err := newAsker(ctx, p.addr, []string{"GET", keys[i%len(keys)]}, want)
		if err != nil {
			return turn{}, err
		}
		defer a.conn.Hangup()
		askers = append(askers, a)
	}
	var took time.Duration
	used, err := bench.CPU(p.proc.PID(), func() (err error) {
		took, err = bench.Together(len(askers), func(i int) (err error) {
			for n := 0; n < requests && err == nil; n++ {
				err = askers[i].ask()
			}
			return err
		})
		return err
	})
	n := float64(requests * largeClients)
	return turn{processor: used / n, rate: n / took.Seconds()}, err
}
