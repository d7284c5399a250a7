package rows

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"ringside/cache"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/testrig"
)

// rowCluster is a testrig.Cluster with a row service on each sidecar.
type rowCluster struct {
	*testrig.Cluster
	t     *testing.T
	sides []*rowSide
}

// rowSide is one sidecar of a rowCluster.
type rowSide struct {
	*Service
	servers *cache.Servers
}

// newRowCluster starts n cache servers, c1 to cn, and two shards, s1 and s2.
func newRowCluster(t *testing.T, n int) *rowCluster {
	t.Helper()
	return &rowCluster{Cluster: testrig.New(t, n), t: t}
}

// newSide adds a sidecar that has the present topology and, if reconciles is set, takes the shards through its phases.
func (c *rowCluster) newSide(reconciles bool) *rowSide {
	c.t.Helper()
	side := c.NewSide()
	backend := &Backend{
		Rule:  &rowroute.Rule{Topologies: side.Topology, ViewTTL: c.ViewTTL},
		Cache: side.Cache, Fleet: side.Fleet, Inbox: side.Inbox, History: side.History, Keyspaces: c.Keyspaces,
	}
	s := &rowSide{servers: side.Servers, Service: New(backend, Config{
		PhaseTimeout: rowroute.PhaseHold(c.ViewTTL) + 2*time.Second, Degraded: func(string) bool { return false },
	})}
	c.sides = append(c.sides, s)
	if reconciles {
		c.Go((&reconcile.ShardReconciler{
			Name: side.Name, ViewTTL: c.ViewTTL, Topology: side.Topology, Inbox: side.Inbox, Fleet: side.Fleet, Cache: side.Cache,
			Servers: side.Servers, Keyspaces: c.Keyspaces, AllHave: c.AllHave, Log: slog.New(slog.DiscardHandler),
		}).Run)
	}
	return s
}

// read reads rows and waits for all of them.
func (s *rowSide) read(ctx context.Context, keys []keyspace.Key) []rowroute.Row {
	out := make([]rowroute.Row, len(keys))
	s.Read(ctx, keys, func(at []int, rows []rowroute.Row) {
		for _, i := range at {
			out[i] = rows[i]
		}
	})
	return out
}
