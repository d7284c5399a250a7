package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

// Clients that read rows nobody has read before.
const (
	missClients  = 32
	missPipeline = 16
	missReads    = 640 // of each client and turn
	missMGet     = 100 // keys of an MGET
	pgbenchScale = 10
)

// misses compares the rate at which distinct rows are read that are not cached with that of pgbench's own reads, on the same shard and
// with as many connections as the sidecar has there. That says what one session yields, and has the target. Two more
// figures say what pgbench gets out of the whole machine: with a connection for each processor, and with pipelines too.
func (r *rig) misses(ctx context.Context) ([]gauge.Figure, error) {
	if err := bench.InitPgbench(ctx, r.cluster.Shards[0].DSN(), pgbenchScale); err != nil {
		return nil, err
	}
	if err := r.followed(ctx); err != nil { // the log of that has to be read through, too
		return nil, err
	}
	all, err := r.dial(ctx, missClients, 1)
	if err != nil {
		return nil, err
	}
	reads := missClients * r.o.Scaled(missReads)
	cold, err := r.shuffled(missClients*missPipeline + 2*r.o.Rounds*reads)
	if err != nil {
		return nil, err
	}
	take := func(n int) (ids []int) {
		ids, cold = cold[:n], cold[n:]
		return ids
	}
	if _, err := r.missTurn(ctx, all, missPipeline, 1, take(missClients*missPipeline)); err != nil { // opens the sessions
		return nil, err
	}
	pipeline, err := r.pipelinedSelects()
	if err != nil {
		return nil, err
	}
	var connections []float64
	turns := []func() (float64, error){
		func() (float64, error) {
			began := time.Now()
			rate, err := r.missTurn(ctx, all, missPipeline, 1, take(reads))
			if err != nil {
				return 0, err
			}
			n, err := r.sessions(ctx, began)
			connections = append(connections, float64(n))
			return rate, err
		},
		func() (float64, error) { return r.pgbenchTurn(ctx, singleSelect, int(connections[len(connections)-1])) },
		func() (float64, error) { return r.missTurn(ctx, all, 1, missMGet, take(reads)) },
		func() (float64, error) { return r.pgbenchTurn(ctx, singleSelect, runtime.NumCPU()) },
		func() (float64, error) { return r.pgbenchTurn(ctx, pipeline, runtime.NumCPU()) },
	}
	got, err := bench.Interleave(bench.Rounds{Count: r.o.Rounds}, len(turns), func(i int) (float64, error) {
		rate, err := turns[i]()
		return rate / 1e3, err
	})
	if err != nil {
		return nil, err
	}
	gets, alone, mgets, saturated, pipelined := got[0], got[1], got[2], got[3], got[4]
	const rates = "%.0f : %.0f k rows/s"
	detail := rates + fmt.Sprintf("; %.0f connections each", gauge.Median(connections))
	perSession := singleSelect.settings(int(gauge.Median(connections)))
	return []gauge.Figure{
		bench.Compare(fmt.Sprintf("misses of GET, %d clients, P=%d: rows/s : pgbench -S", missClients, missPipeline),
			gauge.Limit{Least: 2}, gets, alone, detail).Against(perSession),
		bench.Compare(fmt.Sprintf("misses of MGET of %d, %d clients: rows/s : pgbench -S", missMGet, missClients),
			gauge.Limit{Least: 3}, mgets, alone, detail).Against(perSession),
		bench.Compare("misses of GET: rows/s : pgbench -S with a connection for each processor",
			gauge.Limit{}, gets, saturated, rates).Against(singleSelect.settings(runtime.NumCPU())),
		bench.Compare("misses of GET: rows/s : the same, pipelined",
			gauge.Limit{}, gets, pipelined, rates).Against(pipeline.settings(runtime.NumCPU())),
	}, nil
}

// shuffled returns n rows that no measure has read yet, in no order, as pgbench reads its own: neighbours would share their pages.
func (r *rig) shuffled(n int) ([]int, error) {
	first, err := r.fresh(n)
	if err != nil {
		return nil, err
	}
	ids := rand.Perm(n)
	for i := range ids {
		ids[i] += first
	}
	return ids, nil
}

// missTurn reads rows that are not cached, by pipelines of commands with so many keys each, and returns how many a second.
func (r *rig) missTurn(ctx context.Context, all clients, pipeline, keys int, ids []int) (float64, error) {
	name := "GET"
	if keys > 1 {
		name = "MGET"
	}
	each := len(ids) / len(all)
	cost, took, err := r.together(ctx, len(all), func(i int) error {
		args := make([]string, 1+keys)
		args[0] = name
		var raw []byte
		for at, end := i*each, (i+1)*each; at < end; {
			raw = raw[:0]
			sent := 0
			for ; sent < pipeline && at < end; sent++ {
				n := min(keys, end-at)
				for k := range n {
					args[1+k] = key(ids[at+k])
				}
				at += n
				raw = resp.AppendCommandString(raw, args[:1+n]...)
			}
			if err := all[i].Send(raw); err != nil {
				return err
			}
			if err := all[i].Replies(sent); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	if cost.rows < int64(each*len(all)) {
		return 0, fmt.Errorf("the shard was asked for %d rows of %d: the others were cached", cost.rows, each*len(all))
	}
	return float64(each*len(all)) / took.Seconds(), nil
}

// sessions is how many connections have read rows for the cache since then.
func (r *rig) sessions(ctx context.Context, since time.Time) (n int, err error) {
	err = r.shard.QueryRow(ctx, `select count(*) from pg_stat_activity
where application_name = 'ringside' and query like '%row_to_json(t.*)%' and query_start >= $1`, since).Scan(&n)
	if err == nil && n == 0 {
		err = errors.New("no session has read rows")
	}
	return n, err
}
