package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"ringside/internal/redisinfo"
	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	firstServers = 4
	// serverOverhead is the memory that a server needs for itself and for its clients' buffers.
	serverOverhead = 2 << 20
	// turnover is how many requests, for each key that a cache holds, ask for as many different keys as it holds. It
	// follows from the exponent and from keysPerHeld.
	turnover = 4
	// steadyReads is how many reads measure a steady hit ratio. Its standard deviation is then 0.1 points.
	steadyReads = 3 * windowReads
	pollEvery   = 100 * time.Millisecond
)

// filling names the result of the time from empty servers to the first steady state.
const filling = "fill"

// A phase is one change of the cache.
type phase struct {
	name string
	flag string // what selects it in --phases
	run  func(*trial, context.Context) error
}

func phases() []phase {
	return []phase{
		{"add", "add", (*trial).add},
		{"weight", "weight", (*trial).weigh},
		{"drain", "drain", (*trial).drain},
		{"kill", "kill", (*trial).kill},
		{"return", "kill", (*trial).restart},
	}
}

// result is what happened from the start of a phase until the cache was warm again.
type result struct {
	tally
	phase                 string
	before, lowest, after float64       // hit ratios in %
	took                  time.Duration // the change itself; for the kill, until the last error
	elapsed               time.Duration
	keys                  int64 // on all servers, at the end
}

func (r result) outcome() string {
	return fmt.Sprintf("%d errors, %d wrong; took %.1f s; %d keys; %.0f k/s",
		r.errors, r.wrong, r.took.Seconds(), r.keys, float64(r.requests)/r.elapsed.Seconds()/1000)
}

// trial takes one proxy through the phases, with one size of values.
type trial struct {
	runner *bench.Runner
	o      options
	size   valueSize
	name   string // of the proxy

	proxy    proxy
	settings string   // of twemproxy, for the report
	servers  []server // those that hold keys
	killed   server
	load     *load
	results  []result
}

// run keeps the results of the phases before a failure.
func (t *trial) run(ctx context.Context) error {
	if err := t.start(ctx); err != nil {
		return err
	}
	t.load = newLoad(t.proxy.addr, keysPerHeld*t.o.Keys, t.size.bytes)
	defer t.load.start(ctx, t.o.Rate)()
	all := []phase{{name: filling, run: func(*trial, context.Context) error { return nil }}}
	for _, p := range phases() {
		if slices.Contains(t.o.Phases, p.flag) {
			all = append(all, p)
		}
	}
	var steady float64
	for _, p := range all {
		r, err := t.measure(ctx, p, steady)
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		t.results, steady = append(t.results, r), r.after
		fmt.Fprintf(t.runner.Log, "  after %.0f s, %s\n", r.elapsed.Seconds(), t.figure(r))
	}
	return nil
}

func (t *trial) start(ctx context.Context) (err error) {
	for range firstServers {
		if _, err := t.startServer(ctx); err != nil {
			return err
		}
	}
	if t.name == "ringside" {
		t.proxy, err = startSidecar(ctx, t.runner, t.servers)
		return err
	}
	p, err := startNutcracker(ctx, t.runner, t.servers)
	if err != nil {
		return err
	}
	t.proxy, t.settings = p, p.process.Load().Settings
	return nil
}

func (t *trial) startServer(ctx context.Context) (server, error) {
	memory := serverOverhead + t.o.Keys/firstServers*t.size.memory
	process, err := t.runner.StartRedis(ctx, "--maxmemory", strconv.Itoa(memory), "--maxmemory-policy", "allkeys-lru")
	if err != nil {
		return server{}, err
	}
	s := server{process, fmt.Sprintf("c%d", len(t.servers)+1)}
	t.servers = append(t.servers, s)
	return s, nil
}

// phaseLimit bounds a phase together with the warming after it, which takes a tenth of that at the chosen rate.
func (t *trial) phaseLimit() time.Duration {
	requests := turnover*t.o.Keys + steadyReads
	return time.Minute + 10*time.Duration(requests)*time.Second/time.Duration(t.o.Rate)
}

func (t *trial) measure(ctx context.Context, p phase, before float64) (r result, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.phaseLimit())
	defer cancel()
	began := time.Now()
	if err := p.run(t, ctx); err != nil {
		return r, err
	}
	r = result{phase: p.name, before: before, took: time.Since(began)}
	if r.keys, err = t.warm(ctx); err != nil {
		return r, err
	}
	if r.after, err = t.steadyHitRatio(ctx); err != nil {
		return r, err
	}
	r.tally, r.lowest = t.load.meter.take()
	r.elapsed = time.Since(began)
	if p.name == "kill" && r.errors > 0 {
		r.took = r.lastError.Sub(began)
	}
	return r, nil
}

// warm waits for the steady state, and returns how many keys the servers hold. An LRU cache holds the keys that were
// asked for last. So it owes nothing to its past once it is full and the load has asked for as many different keys as
// it holds.
func (t *trial) warm(ctx context.Context) (keys int64, err error) {
	start := t.load.meter.peek()
	err = await(ctx, "full and warm servers", func() (bool, error) {
		keys = 0
		full := true
		for _, s := range t.servers {
			held, evicted, err := s.keys(ctx)
			if err != nil {
				return false, err
			}
			keys += held
			full = full && evicted > 0
		}
		return full && t.load.meter.peek().requests-start.requests >= turnover*keys, nil
	})
	return keys, err
}

func (t *trial) steadyHitRatio(ctx context.Context) (float64, error) {
	start := t.load.meter.peek()
	var reads, hits int64
	err := await(ctx, "answers to reads", func() (bool, error) {
		now := t.load.meter.peek()
		reads, hits = now.reads-start.reads, now.hits-start.hits
		return reads >= steadyReads, nil
	})
	return percent(hits, reads), err
}

func (t *trial) add(ctx context.Context) error {
	s, err := t.startServer(ctx)
	if err != nil {
		return err
	}
	return t.proxy.add(ctx, s)
}

func (t *trial) weigh(ctx context.Context) error {
	return t.proxy.weigh(ctx, t.servers[len(t.servers)-1], 2)
}

func (t *trial) drain(ctx context.Context) error { return t.proxy.drain(ctx, t.takeLast()) }

func (t *trial) kill(context.Context) error {
	t.killed = t.takeLast()
	return t.killed.Kill()
}

func (t *trial) restart(ctx context.Context) error {
	if err := t.killed.Restart(ctx); err != nil {
		return err
	}
	t.servers = append(t.servers, t.killed)
	return t.proxy.awaitReturn(ctx, t.killed)
}

func (t *trial) takeLast() server {
	last := t.servers[len(t.servers)-1]
	t.servers = t.servers[:len(t.servers)-1]
	return last
}

// keys returns how many keys the server holds, and how many it has evicted since its start.
func (s server) keys(ctx context.Context) (held, evicted int64, err error) {
	c, err := gauge.Dial(ctx, s.Addr())
	if err != nil {
		return 0, 0, err
	}
	defer c.Hangup()
	reply, err := c.Ask("INFO", "stats", "keyspace")
	if err != nil {
		return 0, 0, err
	}
	info := string(reply)
	databases, err := redisinfo.Databases(info)
	return databases[0].Keys, redisinfo.Number(info, "evicted_keys"), err
}

// await polls until done says so or fails, or ctx ends.
func await(ctx context.Context, what string, done func() (bool, error)) error {
	for {
		ok, err := done()
		if ok || err != nil {
			return err
		}
		if err := wait.Sleep(ctx, pollEvery); err != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}
