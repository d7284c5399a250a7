package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"ringside/internal/localcluster"
	"ringside/loadtest/gauge"
	"ringside/resp"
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
	*localcluster.Cluster
	sidecar *localcluster.Sidecar
	near    string        // the line of the configuration that makes nearPrefix near, if any
	caches  []*gauge.Conn // for INFO
}

// eventLoops is the sidecar's default. The configuration states it, so that a figure per loop does not rest on a guess.
func eventLoops() int { return max(1, runtime.GOMAXPROCS(0)-1) }

// withNear makes a measure of one that needs the clusters. The first to run starts them.
func withNear(run func(context.Context, *rig, *nearRig) ([]gauge.Figure, error)) measureFunc {
	return func(ctx context.Context, r *rig) (_ []gauge.Figure, err error) {
		if r.near != nil {
			return run(ctx, r, r.near)
		}
		n := &nearRig{}
		if n.on, err = r.startNearCluster(ctx, r.ringside, lease); err != nil {
			return nil, err
		}
		if n.off, err = r.startNearCluster(ctx, r.ringside, 0); err != nil {
			return nil, err
		}
		if r.o.Before != "" {
			if n.before, err = r.startNearCluster(ctx, r.o.Before, 0); err != nil {
				return nil, err
			}
		}
		r.near = n
		return run(ctx, r, n)
	}
}

// startNearCluster starts a cluster on free ports, which rig.stop stops. With a lease of 0 nothing is near.
func (r *rig) startNearCluster(ctx context.Context, program string, lease time.Duration) (*nearCluster, error) {
	c := &nearCluster{}
	if lease > 0 {
		c.near = fmt.Sprintf("near_prefixes: [{ prefix: %q, lease: %v }]\n", nearPrefix, lease)
	}
	o := localcluster.DefaultOptions()
	o.Binary, o.Caches, o.Shards, o.Sidecars, o.Endpoint = program, serverCount, 1, 1, &localcluster.Endpoint{}
	o.Rows = 5 * hotRows // which makes hotRows orders
	o.Near, o.Config = lease, fmt.Sprintf("%sloops: %d\n", c.near, eventLoops())
	base, reservation, err := localcluster.ReserveBase(o)
	if err != nil {
		return nil, err
	}
	r.cleanups = append(r.cleanups, reservation.Close)
	o.BasePort, o.Dir = base, filepath.Join(r.dir, fmt.Sprint("near", base))
	if err := openToAll(r.dir); err != nil {
		return nil, err
	}
	if c.Cluster, err = localcluster.Start(ctx, o); err != nil {
		return nil, err
	}
	r.cleanups, c.sidecar = append(r.cleanups, c.Stop), c.Sidecars[0]
	for _, server := range c.Caches {
		conn, err := gauge.Dial(ctx, server.Addr())
		if err != nil {
			return nil, err
		}
		r.cleanups, c.caches = append(r.cleanups, conn.Close), append(c.caches, conn)
	}
	return c, nil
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
		n, err := numberAfter(string(info), "total_commands_processed:")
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
	ctx, cancel := context.WithTimeout(ctx, replyLimit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.sidecar.Admin+"/metrics", nil)
	if err != nil {
		return m, err
	}
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return m, err
	}
	defer res.Body.Close()
	page, err := io.ReadAll(res.Body)
	value := func(name string) float64 {
		n, missing := numberAfter(string(page), "ringside_near_"+name+" ")
		err = errors.Join(err, missing)
		return n
	}
	m = nearMetrics{value(`hits_total{kind="row"}`), value("fetches_total"), value("evictions_total"), value("bytes")}
	return m, err
}

// numberAfter returns the number in the line that begins with prefix.
func numberAfter(text, prefix string) (float64, error) {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(line, prefix); found {
			return strconv.ParseFloat(strings.TrimSpace(rest), 64)
		}
	}
	return 0, fmt.Errorf("no line begins with %q", prefix)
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
		reply, err := c.Ask("GET", key(i))
		if err != nil {
			return nil, nil, fmt.Errorf("GET %s: %w", key(i), err)
		}
		row, ok := resp.BulkOf(reply)
		if !ok {
			return nil, nil, fmt.Errorf("GET %s: %q is not a row", key(i), reply)
		}
		gets, sets = append(gets, getOf(key(i), string(row))), append(sets, setOf(key(i), string(row)))
	}
	return gets, sets, nil
}

// warm reads the rows until the sidecar's memory has answered a whole pass.
func (c *nearCluster) warm(ctx context.Context, gets []exchange) error {
	ctx, cancel := context.WithTimeout(ctx, replyLimit)
	defer cancel()
	for {
		before, err := c.metrics(ctx)
		if err == nil {
			err = sendAll(ctx, c.sidecar.Redis, gets)
		}
		after, late := c.metrics(ctx)
		if err := errors.Join(err, late); err != nil {
			return fmt.Errorf("waiting for near hits: %w", err)
		}
		if after.rowHits-before.rowHits >= float64(len(gets)) {
			return nil
		}
	}
}

// padded returns a value of that size which no other key has.
func padded(key string, size int) string { return key + strings.Repeat("v", size-len(key)) }
