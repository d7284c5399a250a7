package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/internal/local/localcluster"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
	"ringside/resp"
)

// rowCount is how many rows are read, all of which the cache holds.
const rowCount = 200

// The keys of rows and of plain keys of the same length. An id has no leading zero, and the generator writes twelve digits.
const (
	rowPrefix   = "user:1"
	plainPrefix = "text:1"
	randomPart  = "__rand_int__"
)

// clusterPorts is how many ports a cluster takes, from its base port on.
const clusterPorts = 500

// rowHits compares GET of a row that the cache holds with GET of a plain key, on the same sidecar of a cluster of its
// own, values equally long. With --before it also compares the hits with those of that program, in a second cluster.
func (r *testbed) rowHits(ctx context.Context) ([]gauge.Figure, error) {
	ours, err := r.startRowCluster(ctx, r.Binary, r.o.BasePort)
	if err != nil {
		return nil, err
	}
	list, err := r.compareGets(ctx, "plain GET", gauge.Limit{Most: 1.2}, gets{ours, rowPrefix}, gets{ours, plainPrefix})
	if err != nil || r.before == nil {
		return list, err
	}
	theirs, err := r.startRowCluster(ctx, r.o.Before, r.o.BasePort+clusterPorts)
	if err != nil {
		return list, err
	}
	change, err := r.compareGets(ctx, "a hit before", gauge.Limit{}, gets{ours, rowPrefix}, gets{theirs, rowPrefix})
	return append(list, bench.Against(r.before.settings, change...)...), err
}

// startRowCluster starts a cluster with one sidecar, whose cache holds the rows and as many plain keys.
func (r *testbed) startRowCluster(ctx context.Context, program string, basePort int) (*localcluster.Cluster, error) {
	o := r.ClusterOptions(basePort)
	o.Binary, o.Caches = program, serverCount
	cluster, err := r.StartCluster(ctx, o)
	if err != nil {
		return nil, err
	}
	addr := cluster.Sidecars[0].Redis
	size, err := fillRows(ctx, addr)
	if err == nil {
		err = fill(ctx, addr, strings.Repeat("v", size), numbered(plainPrefix, rowCount))
	}
	return cluster.Cluster, err
}

// gets are GETs of the keys with one prefix, through the sidecar of a cluster.
type gets struct {
	cluster *localcluster.Cluster
	prefix  string
}

// compareGets compares the processor time of hits with that of other GETs, without and with pipelining.
func (r *testbed) compareGets(
	ctx context.Context, name string, limit gauge.Limit, hits, other gets,
) ([]gauge.Figure, error) {
	var list []gauge.Figure
	for _, c := range []struct{ pipeline, requests int }{{1, 60_000}, {16, 200_000}} {
		side := func(g gets) contestant {
			l := load{
				clients: clients, pipeline: c.pipeline, requests: r.o.Scaled(c.requests),
				keys: rowCount, command: []string{"GET", g.prefix + randomPart},
			}
			sidecar := g.cluster.Sidecars[0]
			return contestant{l, sidecar.Redis, sidecar.PID()}
		}
		a, b, err := takeTurns(ctx, r.o.Rounds, side(hits), side(other))
		if err != nil {
			return nil, err
		}
		what := fmt.Sprintf("processor time of a hit : %s, P=%d", name, c.pipeline)
		list = append(list, compareProcessor(what, limit, a, b))
	}
	return list, nil
}

// fillRows writes the rows, whose GET is valueBytes long, and reads each, so that the cache holds it. It returns how long it really is.
func fillRows(ctx context.Context, addr string) (int, error) {
	c, err := gauge.Dial(ctx, addr)
	if err != nil {
		return 0, err
	}
	defer c.Hangup()
	name := "n"
	size := 0
	for i, key := range numbered(rowPrefix, rowCount) {
		if i == 1 { // now it is known how long the rest of a row is
			name = strings.Repeat("n", 1+max(0, valueBytes-size))
		}
		if _, err := c.Ask("HSET", key, "name", name); err != nil {
			return 0, fmt.Errorf("HSET %s: %w", key, err)
		}
		for range 2 { // the second one is a hit
			row, err := getRow(c, key)
			if err != nil {
				return 0, err
			}
			size = len(row)
		}
	}
	return size, nil
}

// getRow reads a row that must exist.
func getRow(c *gauge.Conn, key string) (string, error) {
	reply, err := c.Ask("GET", key)
	if err != nil {
		return "", fmt.Errorf("GET %s: %w", key, err)
	}
	row, ok := resp.BulkOf(reply)
	if !ok {
		return "", fmt.Errorf("GET %s: %q is not a row", key, reply)
	}
	return string(row), nil
}
