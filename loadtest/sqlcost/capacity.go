package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// candidateKeys is how many shard keys an application's keys are chosen from.
	candidateKeys = 1000
	// idleTurn is how long the shards are watched without a load.
	idleTurn = 3 * time.Second
)

// An application is a load whose requests each belong to one shard key. Its workload creates empty tables.
type application struct {
	workload
	// root is the table with one row for each shard key, and keys is how many rows it has.
	root table
	keys int
	// fill is statements that derive all other rows from those of root.
	fill []string
	// requests returns the mix, given all shard keys.
	requests func(keys []int) []keyedRequest
	perTurn  int // requests, at --scale 1
}

// A keyedRequest is what the application sends for one action on behalf of a shard key.
type keyedRequest struct {
	weight int
	send   func(ctx context.Context, c *client, key int)
}

// capacity compares an application's cost on an untouched server with its cost on the busiest of some shards.
type capacity struct {
	application
	shards int
	target float64 // 0: none
}

func capacities(r *bench.Runner, o *options) []gauge.Measure {
	inBlocks, inOrder := orm("orm", 100), orm("orm-cache1", 1)
	all := []capacity{
		{tpcc(), 2, 1.25}, {tpcc(), 8, 3.8},
		{inBlocks, 2, 1.1}, {inBlocks, 8, 3},
		{inOrder, 2, 0}, {inOrder, 8, 0},
	}
	return each.Map(all, func(c capacity) gauge.Measure {
		name := fmt.Sprintf("capacity-%s-%d", c.name, c.shards)
		return r.Scoped(name, func(ctx context.Context) ([]gauge.Figure, error) { return c.measure(ctx, r, o) })
	})
}

func (c capacity) measure(ctx context.Context, r *bench.Runner, o *options) ([]gauge.Figure, error) {
	t, err := startTrial(ctx, r, o, c.workload, layout{shards: c.shards, sharded: true})
	if err != nil {
		return nil, err
	}
	keysByShard, err := c.load(ctx, t)
	if err != nil {
		return nil, err
	}
	ours, direct, err := t.compare(ctx, "", func(round int) []send {
		return c.deal(keysByShard, c.requestsOf(round, o), round)
	})
	if err != nil {
		return nil, err
	}
	idle, err := t.ours.meters.during(ctx, func() error {
		time.Sleep(idleTurn)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return c.figures(ours, direct, idle), c.check(ctx, t.ours.dsn)
}

// requestsOf returns how many requests a round has at least. The first one only warms up, and is longer with more
// shards: each session of each shard plans a prepared statement anew for its first five executions.
func (c capacity) requestsOf(round int, o *options) int {
	if round == 1 {
		return max(o.Scaled(c.perTurn), c.perTurn*c.shards)
	}
	return o.Scaled(c.perTurn)
}

// load fills both sides with the same rows, and returns the shard keys of each shard. It keeps equally many on each:
// among so few keys, the luck of their hashes would decide the result.
func (c capacity) load(ctx context.Context, t *trial) (keysByShard [][]int, _ error) {
	candidates := fmt.Sprintf("insert into %s (%s) select generate_series(1, %d)", c.root.name, c.root.key, candidateKeys)
	for _, side := range []database{t.ours, t.direct} {
		if _, err := ask(ctx, side.dsn, candidates); err != nil {
			return nil, err
		}
	}
	for _, shard := range t.sidecar.cluster.Shards {
		reader, err := newClient(ctx, t.runner, shard.DSN(), 0)
		if err != nil {
			return nil, err
		}
		keys := reader.askIDs(ctx, fmt.Sprintf("select %s from %s order by 1 limit $1", c.root.key, c.root.name),
			c.keys/c.shards)
		if reader.err != nil {
			return nil, reader.err
		}
		keysByShard = append(keysByShard, keys)
	}
	kept := strings.Join(each.Map(slices.Concat(keysByShard...), strconv.Itoa), ", ")
	prune := fmt.Sprintf("delete from %s where %s not in (%s)", c.root.name, c.root.key, kept)
	for _, side := range []database{t.ours, t.direct} {
		for _, sql := range slices.Concat([]string{prune}, c.fill) {
			if _, err := ask(ctx, side.dsn, sql); err != nil {
				return nil, err
			}
		}
		for _, server := range side.servers {
			if err := vacuum(ctx, server); err != nil {
				return nil, err
			}
		}
	}
	return keysByShard, nil
}

// deal returns at least so many requests in random order. The keys of each shard get the exact mix.
func (c capacity) deal(keysByShard [][]int, least, round int) (deck []send) {
	random := rand.New(rand.NewPCG(2, uint64(round)))
	mix := c.requests(slices.Concat(keysByShard...))
	for len(deck) < least {
		for _, keys := range keysByShard {
			for _, request := range mix {
				for range request.weight {
					key := keys[random.IntN(len(keys))]
					deck = append(deck, func(ctx context.Context, c *client) { request.send(ctx, c, key) })
				}
			}
		}
	}
	random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
	return deck
}

// figures takes the busiest shard of all rounds together, since that of a single round would be the unluckiest.
// idle is what the shards have spent in an idleTurn.
func (c capacity) figures(ours, direct bench.Series[spent], idle []serverTime) []gauge.Figure {
	costOf := func(shard int) func(spent) float64 {
		return func(s spent) float64 { return s.servers[shard].whole }
	}
	medians := make([]float64, c.shards)
	for shard := range medians {
		medians[shard] = ours.Median(costOf(shard))
	}
	busiest := slices.Index(medians, slices.Max(medians))
	withoutIdle := func(s spent) float64 {
		return s.servers[busiest].whole - idle[busiest].per(s.requests).whole*s.took.Seconds()/idleTurn.Seconds()
	}
	ofOthers := func(s spent) float64 {
		return (s.total().whole - s.servers[0].whole) / float64(c.shards-1)
	}
	const format = "%.0f : %.0f us a request"
	bare := direct.Each(costOf(0))
	headline := bench.Compare("capacity", gauge.Limit{Least: c.target}, bare, ours.Each(costOf(busiest)), format)
	headline.Detail += fmt.Sprintf("; by shard %.0f", medians)
	return bench.Against(directPeer, headline,
		bench.Compare("the same, less an idle shard's time", gauge.Limit{}, bare, ours.Each(withoutIdle), format),
		bench.Compare("the home shard : another", gauge.Limit{}, ours.Each(costOf(0)), ours.Each(ofOthers), format))
}
