package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/localcluster"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	lease      = 5 * time.Millisecond
	nearPrefix = "near:"
	hotRows    = 1000
)

// nearRig is the clusters that the measures of the near cache share.
type nearRig struct {
	on     *nearCluster // keyspace user and nearPrefix are near
	off    *nearCluster // the same program, and nothing is near
	before *nearCluster // like off, with the program of --before; nil without that flag
}

// nearCluster is a cluster with one shard and one sidecar.
type nearCluster struct {
	bench.Cluster
	sidecar *localcluster.Sidecar
	near    string        // the line of the configuration that makes nearPrefix near, if any
	caches  []*gauge.Conn // for INFO
}

// eventLoops is the sidecar's default. The configuration states it, so that a figure per loop does not rest on a guess.
func eventLoops() int { return max(1, runtime.GOMAXPROCS(0)-1) }

func (r *testbed) startNear(ctx context.Context) (err error) {
	if r.near.on, err = r.startNearCluster(ctx, r.Binary, lease); err != nil {
		return err
	}
	if r.near.off, err = r.startNearCluster(ctx, r.Binary, 0); err == nil && r.o.Before != "" {
		r.near.before, err = r.startNearCluster(ctx, r.o.Before, 0)
	}
	return err
}

// startNearCluster starts a cluster on free ports. With a lease of 0 nothing is near.
func (r *testbed) startNearCluster(ctx context.Context, program string, lease time.Duration) (*nearCluster, error) {
	c := &nearCluster{}
	if lease > 0 {
		c.near = fmt.Sprintf("near_prefixes: [{ prefix: %q, lease: %v }]\n", nearPrefix, lease)
	}
	o := r.ClusterOptions(0)
	o.Binary, o.Caches, o.Endpoint = program, serverCount, &localcluster.Endpoint{}
	o.Rows = 5 * hotRows // which makes hotRows orders
	o.Near, o.Config = lease, fmt.Sprintf("%sloops: %d\n", c.near, eventLoops())
	base, reservation, err := localcluster.ReserveBase(o)
	if err != nil {
		return nil, err
	}
	r.Defer(reservation.Close)
	o.BasePort = base
	if c.Cluster, err = r.StartCluster(ctx, o); err != nil {
		return nil, err
	}
	addrs := each.Map(c.Caches, (*localcluster.Cache).Addr)
	c.sidecar = c.Sidecars[0]
	c.caches, err = r.Dial(ctx, len(addrs), addrs...)
	return c, err
}

func (c *nearCluster) endpoint() endpoint {
	return endpoint{addr: c.sidecar.Redis, pid: c.sidecar.PID(), commands: c.commands}
}

// commands returns how many commands each cache server has run, of any kind and from any client.
func (c *nearCluster) commands() ([]float64, error) {
	var counts []float64
	for _, conn := range c.caches {
		info, err := conn.Ask("INFO", "stats")
		if err != nil {
			return nil, err
		}
		n, err := bench.NumberAfter("total_commands_processed:", string(info))
		if err != nil {
			return nil, err
		}
		counts = append(counts, n)
	}
	return counts, nil
}

// nearMetrics are those of a sidecar's metrics that the measures use.
type nearMetrics struct{ rowHits, fetches, evictions, bytes float64 }

func (c *nearCluster) metrics(ctx context.Context) (m nearMetrics, err error) {
	page, err := c.Metrics(ctx)
	if err != nil {
		return m, err
	}
	value := func(name string) float64 {
		n, missing := bench.NumberAfter("ringside_near_"+name+" ", page)
		err = errors.Join(err, missing)
		return n
	}
	m = nearMetrics{value(`hits_total{kind="row"}`), value("fetches_total"), value("evictions_total"), value("bytes")}
	return m, err
}

// userKey and orderKey name the rows 0 to hotRows-1 of localcluster's tables.
func userKey(i int) string  { return fmt.Sprint("user:", i+1) }
func orderKey(i int) string { return fmt.Sprintf("order:tenant%d:%d", i/100+1, i%100+1) }

// rows reads hotRows rows from the cluster that has nothing near. It returns the GETs that any cluster must answer in
// the same way, and the SETs that give a peer the same keys and values.
func (n *nearRig) rows(ctx context.Context, key func(int) string) (gets, sets []exchange, err error) {
	c, err := gauge.Dial(ctx, n.off.sidecar.Redis)
	if err != nil {
		return nil, nil, err
	}
	defer c.Hangup()
	for i := range hotRows {
		row, err := getRow(c, key(i))
		if err != nil {
			return nil, nil, err
		}
		gets, sets = append(gets, getOf(key(i), row)), append(sets, setOf(key(i), row))
	}
	return gets, sets, nil
}

// warm reads the rows until the sidecar's memory has answered a whole pass.
func (c *nearCluster) warm(ctx context.Context, gets []exchange) error {
	ctx, cancel := context.WithTimeout(ctx, replyLimit)
	defer cancel()
	for {
		before, after, err := bench.Around(func() (nearMetrics, error) { return c.metrics(ctx) },
			func() error { return sendAll(ctx, c.sidecar.Redis, gets) })
		if err != nil {
			return fmt.Errorf("waiting for near hits: %w", err)
		}
		if after.rowHits-before.rowHits >= float64(len(gets)) {
			return nil
		}
	}
}

// padded returns a value of that size which no other key has.
func padded(key string, size int) string { return key + strings.Repeat("v", size-len(key)) }
