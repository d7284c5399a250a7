package main

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

// What the requests are about: 50 clients, values of 100 bytes, ten thousand keys.
const (
	clients    = 50
	valueBytes = 100
	keyCount   = 10_000
	keyPattern = "key:__rand_int__"
)

// requestMeasure compares one plain command through both proxies.
type requestMeasure struct {
	name      string
	command   []string
	pipeline  int
	requests  int         // per turn
	processor gauge.Limit // throughput and p50 have no target
}

func requestMeasures() []requestMeasure {
	get := []string{"GET", keyPattern}
	set := []string{"SET", keyPattern, strings.Repeat("v", valueBytes)}
	return []requestMeasure{
		{"get1", get, 1, 60_000, gauge.Limit{Most: 0.85}},
		{"get16", get, 16, 300_000, gauge.Limit{Most: 0.45}},
		{"set1", set, 1, 60_000, gauge.Limit{}},
		{"set16", set, 16, 300_000, gauge.Limit{}},
	}
}

func (m requestMeasure) run(ctx context.Context, r *testbed) ([]gauge.Figure, error) {
	value, keys := strings.Repeat("v", valueBytes), numbered("key:", keyCount)
	l := load{clients: clients, pipeline: m.pipeline, requests: r.o.Scaled(m.requests), keys: keyCount, command: m.command}
	trial := l
	trial.requests = r.o.Scaled(m.requests / 3)
	rival, err := r.rival(ctx, smallValueMbufs, func(p *proxy) (float64, error) {
		if err := fill(ctx, p.addr, value, keys); err != nil {
			return 0, err
		}
		t, err := trial.run(ctx, p.addr, p.proc.PID())
		return t.processor, err
	})
	if err != nil {
		return nil, err
	}
	for _, p := range []*proxy{r.subject, rival} {
		if err := fill(ctx, p.addr, value, keys); err != nil {
			return nil, err
		}
	}
	a, b, err := takeTurns(ctx, r.o.Rounds,
		contestant{l, r.subject.addr, r.subject.proc.PID()}, contestant{l, rival.addr, rival.proc.PID()})
	if err != nil {
		return nil, err
	}
	target := m.processor
	if r.before != nil {
		target = gauge.Limit{} // the targets are ratios to twemproxy
	}
	return bench.Against(rival.settings,
		compareProcessor("processor time", target, a, b),
		compareThroughput("throughput", gauge.Limit{}, a, b),
		compareP50("p50", gauge.Limit{}, a, b),
	), nil
}

// numbered returns the keys that redis-benchmark makes of a pattern.
func numbered(prefix string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%012d", prefix, i)
	}
	return keys
}

// fill writes a value under each key, some at a time.
func fill(ctx context.Context, addr string, value string, keys []string) error {
	return fillIn(ctx, addr, 0, value, keys)
}

// fillIn is fill in a database.
func fillIn(ctx context.Context, addr string, database int, value string, keys []string) error {
	c, err := gauge.Dial(ctx, addr)
	if err != nil {
		return err
	}
	defer c.Hangup()
	if database != 0 { // twemproxy has no SELECT
		if _, err := c.Ask("SELECT", strconv.Itoa(database)); err != nil {
			return err
		}
	}
	const atOnce = 100
	var raw []byte
	for len(keys) > 0 {
		n := min(atOnce, len(keys))
		raw = raw[:0]
		for _, k := range keys[:n] {
			raw = resp.AppendCommandString(raw, "SET", k, value)
		}
		if err := c.Send(raw); err != nil {
			return err
		}
		if err := c.Expect(bytes.Repeat([]byte("+OK\r\n"), n)); err != nil {
			return fmt.Errorf("filling %s: %w", addr, err)
		}
		keys = keys[n:]
	}
	return nil
}
