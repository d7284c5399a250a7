package compat

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

const (
	countersPerTable = 12
	readsPerWrite    = 60 // enough for a table without keyed columns to get hits
	// counterLabel is in every answer, so that a test can look for it on the cache servers.
	counterLabel = "a-readable-label"
)

// counters is a table of numbers that only grow. So a read is stale if it is below what was acknowledged before it.
type counters struct {
	table string

	mu           sync.Mutex
	acknowledged [countersPerTable]int
}

func (c *counters) increase(ctx context.Context, conn *pgx.Conn) error {
	id, n := rand.IntN(countersPerTable), 0
	if err := conn.QueryRow(ctx, "update "+c.table+" set n = n + 1 where id = $1 returning n", id).Scan(&n); err != nil {
		return fmt.Errorf("a write of %s: %w", c.table, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acknowledged[id] = max(c.acknowledged[id], n)
	return nil
}

// check reads one counter, or the sum of all.
func (c *counters) check(ctx context.Context, conn *pgx.Conn) error {
	c.mu.Lock()
	acknowledged := c.acknowledged
	c.mu.Unlock()
	id := rand.IntN(countersPerTable)
	sql, least := fmt.Sprintf("select n, label from %s where id = %d", c.table, id), acknowledged[id]
	if rand.IntN(4) == 0 {
		sql, least = "select sum(n), max(label) from "+c.table, 0
		for _, n := range acknowledged {
			least += n
		}
	}
	var got int
	var label string
	if err := conn.QueryRow(ctx, sql).Scan(&got, &label); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	if got < least || label != counterLabel {
		return fmt.Errorf("%s gives %d and %q, after %d was acknowledged", sql, got, label, least)
	}
	return nil
}

// cacheCounters has a build cache the home table scores and the sharded table tallies.
func (c *cluster) cacheCounters(t *testing.T, b *build, s *rig.Sidecar) []*counters {
	t.Helper()
	tables := []*counters{{table: "scores"}, {table: "tallies"}}
	for _, dsn := range c.shardDSNs {
		for _, counted := range tables {
			query(t, dsn, "create table public."+counted.table+" (id int primary key, n int, label text)")
		}
	}
	c.change(t, b, s, "table", "shard", "tallies", "--by", "id")
	for _, counted := range tables {
		for id := range countersPerTable {
			query(t, s.DSN(), fmt.Sprintf("insert into %s values (%d, 0, '%s')", counted.table, id, counterLabel))
		}
	}
	c.change(t, b, s, "table", "cache", "scores", "tallies")
	return tables
}

// traffic is the clients of one sidecar, one for each table. An error or a stale answer fails the test.
type traffic struct {
	sidecar *rig.Sidecar
	writes  atomic.Int64
	stop    func()
}

func startTraffic(t *testing.T, s *rig.Sidecar, tables []*counters) *traffic {
	t.Helper()
	load := &traffic{sidecar: s}
	var clients []func()
	for _, table := range tables {
		conn := rig.Connect(t, s.DSN())
		clients = append(clients, func() {
			if err := load.step(table, conn); err != nil && !t.Failed() {
				t.Errorf("%s: %v", s.Name, err)
			}
		})
	}
	load.stop = rig.Background(t, 2*time.Millisecond, clients...)
	return load
}

func (l *traffic) step(table *counters, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit) // the test's own ends before the clients stop
	defer cancel()
	if rand.IntN(readsPerWrite) > 0 {
		return table.check(ctx, conn)
	}
	defer l.writes.Add(1)
	return table.increase(ctx, conn)
}

// awaitTraffic returns when each sidecar has had further writes and further hits.
func awaitTraffic(t *testing.T, stage string, loads ...*traffic) {
	t.Helper()
	const more = 20
	for _, l := range loads {
		writes, hits := l.writes.Load()+more, l.sidecar.Metric(resultHits)+float64(more*readsPerWrite/3)
		rig.Await(t, "writes and hits of "+l.sidecar.Name+" "+stage, func() bool {
			return t.Failed() || l.writes.Load() >= writes && l.sidecar.Metric(resultHits) >= hits
		})
		if t.Failed() {
			t.Fatal("the traffic has failed " + stage)
		}
		t.Logf("%s: %s has had %d writes and %v hits", stage, l.sidecar.Name, l.writes.Load(), l.sidecar.Metric(resultHits))
	}
}
