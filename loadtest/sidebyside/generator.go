package main

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"ringside/loadtest/internal/bench"
)

// load is what redis-benchmark is to send.
type load struct {
	clients  int
	pipeline int
	requests int
	keys     int // "__rand_int__" in command becomes 12 digits below it
	command  []string
	database int
}

// turn is what one contestant reached in one round.
type turn struct {
	processor float64 // of the proxy process, us per request
	rate      float64 // requests per second
	p50       float64 // ms
}

// turnLimit bounds a turn: redis-benchmark itself waits for ever when a server has gone.
const turnLimit = 90 * time.Second

// run sends the load to addr and measures what the process pid pays for it.
func (l load) run(ctx context.Context, addr string, pid int) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, turnLimit)
	defer cancel()
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return turn{}, err
	}
	args := []string{"-h", host, "-p", port, "-c", strconv.Itoa(l.clients), "-P", strconv.Itoa(l.pipeline), "-n", strconv.Itoa(l.requests),
		"-r", strconv.Itoa(l.keys), "--dbnum", strconv.Itoa(l.database), "--csv"}
	var out []byte
	used, err := bench.CPU(pid, func() (err error) {
		out, err = exec.CommandContext(ctx, "redis-benchmark", append(args, l.command...)...).Output()
		return err
	})
	if err != nil {
		said := out // an error reply that ends it stands among the results
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			said = append(said, failed.Stderr...)
		}
		return turn{}, fmt.Errorf("redis-benchmark %s: %w: %.500q", strings.Join(args, " "), errors.Join(err, ctx.Err()), said)
	}
	t, err := parseBenchmark(string(out))
	t.processor = used / float64(l.requests)
	return t, err
}

// parseBenchmark reads what redis-benchmark --csv prints: a line of names and a line of values.
func parseBenchmark(out string) (turn, error) {
	r := csv.NewReader(strings.NewReader(out))
	r.FieldsPerRecord = -1
	lines, err := r.ReadAll()
	if err != nil || len(lines) != 2 || len(lines[0]) != len(lines[1]) {
		return turn{}, errors.Join(fmt.Errorf("redis-benchmark printed %q, expected a line of names and one of values", out), err)
	}
	var t turn
	found := 0
	for i, name := range lines[0] {
		var into *float64
		switch name {
		case "rps":
			into = &t.rate
		case "p50_latency_ms":
			into = &t.p50
		default:
			continue
		}
		if *into, err = strconv.ParseFloat(lines[1][i], 64); err != nil {
			return turn{}, fmt.Errorf("redis-benchmark printed %q as %s", lines[1][i], name)
		}
		found++
	}
	if found != 2 {
		return turn{}, fmt.Errorf("redis-benchmark printed %q, without rps and p50_latency_ms", out)
	}
	return t, nil
}

var (
	compareProcessor  = bench.Comparison(func(t turn) float64 { return t.processor }, "%.2f : %.2f us")
	compareThroughput = bench.Comparison(func(t turn) float64 { return t.rate / 1e3 }, "%.0f : %.0f k/s")
	compareP50        = bench.Comparison(func(t turn) float64 { return t.p50 }, "%.3f : %.3f ms")
)

// contestant is a load on a proxy.
type contestant struct {
	load load
	addr string
	pid  int
}

// takeTurns runs the two in turns. Who comes first changes from round to round. A short round before the first one, which does not
// count, opens connections and fills buffers.
func takeTurns(ctx context.Context, rounds int, a, b contestant) (ofA, ofB bench.Series[turn], err error) {
	const warmUp = 10
	both := []contestant{a, b}
	for _, c := range both {
		c.load.requests = max(c.load.requests/warmUp, 1)
		if _, err := c.load.run(ctx, c.addr, c.pid); err != nil {
			return ofA, ofB, err
		}
	}
	got, err := bench.Interleave(bench.Rounds{Count: rounds, Rotate: true}, len(both),
		func(i int) (turn, error) { return both[i].load.run(ctx, both[i].addr, both[i].pid) })
	if err != nil {
		return nil, nil, err
	}
	return got[0], got[1], nil
}
