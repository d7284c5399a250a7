package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"time"

	"ringside/loadtest/gauge"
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
func misses(ctx context.Context, r *rig) ([]gauge.Figure, error) {
	if _, err := r.pgbench(ctx, "-i", "-q", "-s", strconv.Itoa(pgbenchScale)); err != nil {
		return nil, err
	}
	if err := r.followed(ctx); err != nil { // the log of that has to be read through, too
		return nil, err
	}
	all, err := r.dial(ctx, missClients, 0)
	if err != nil {
		return nil, err
	}
	defer all.hangup()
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
	var gets, mgets, alone, saturated, pipelined, connections []float64
	for range r.o.Rounds {
		began := time.Now()
		one, err := r.missTurn(ctx, all, missPipeline, 1, take(reads))
		if err != nil {
			return nil, err
		}
		n, err := r.sessions(ctx, began)
		if err != nil {
			return nil, err
		}
		direct, err := r.pgbenchTurn(ctx, singleSelect, n)
		if err != nil {
			return nil, err
		}
		many, err := r.missTurn(ctx, all, 1, missMGet, take(reads))
		if err != nil {
			return nil, err
		}
		most, err := r.pgbenchTurn(ctx, singleSelect, runtime.NumCPU())
		if err != nil {
			return nil, err
		}
		best, err := r.pgbenchTurn(ctx, pipeline, runtime.NumCPU())
		if err != nil {
			return nil, err
		}
		saturated, pipelined = append(saturated, most), append(pipelined, best)
		gets, mgets, alone, connections = append(gets, one), append(mgets, many), append(alone, direct), append(connections, float64(n))
	}
	detail := fmt.Sprintf("%%.0f : %%.0f k rows/s; %.0f connections each", gauge.Median(connections))
	perSession := singleSelect.settings(int(gauge.Median(connections)))
	return []gauge.Figure{
		gauge.Judge(fmt.Sprintf("misses of GET, %d clients, P=%d: rows/s : pgbench -S", missClients, missPipeline), gauge.Limit{Least: 2}, gauge.Ratios(gets, alone),
			detail, gauge.Median(gets)/1e3, gauge.Median(alone)/1e3).Against(perSession),
		gauge.Judge(fmt.Sprintf("misses of MGET of %d, %d clients: rows/s : pgbench -S", missMGet, missClients), gauge.Limit{Least: 3}, gauge.Ratios(mgets, alone),
			detail, gauge.Median(mgets)/1e3, gauge.Median(alone)/1e3).Against(perSession),
		gauge.Judge("misses of GET: rows/s : pgbench -S with a connection for each processor", gauge.Limit{}, gauge.Ratios(gets, saturated),
			"%.0f : %.0f k rows/s", gauge.Median(gets)/1e3, gauge.Median(saturated)/1e3).Against(singleSelect.settings(runtime.NumCPU())),
		gauge.Judge("misses of GET: rows/s : the same, pipelined", gauge.Limit{}, gauge.Ratios(gets, pipelined),
			"%.0f : %.0f k rows/s", gauge.Median(gets)/1e3, gauge.Median(pipelined)/1e3).Against(pipeline.settings(runtime.NumCPU())),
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
	before, err := r.asked(ctx)
	if err != nil {
		return 0, err
	}
	name := "GET"
	if keys > 1 {
		name = "MGET"
	}
	each := len(ids) / len(all)
	took, err := all.together(func(i int, c *gauge.Conn) error {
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
			if err := c.Send(raw); err != nil {
				return err
			}
			if err := c.Replies(sent); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	now, err := r.asked(ctx)
	if err != nil {
		return 0, err
	}
	if cost := now.minus(before); cost.rows < int64(each*len(all)) {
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
