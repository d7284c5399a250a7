package reconcile

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/testrig"
	"ringside/sidecar/topology"
)

// warmCluster is a test cluster in which the test plays the ShardReconciler.
type warmCluster struct {
	*testrig.Cluster
	t *testing.T
}

// warmSide is one sidecar of a warmCluster.
type warmSide struct {
	*testrig.Side
	rows *rows.Service
}

func newWarmCluster(t *testing.T, servers int) *warmCluster {
	t.Helper()
	return &warmCluster{testrig.New(t, servers), t}
}

func (c *warmCluster) newSide() *warmSide {
	c.t.Helper()
	side := c.NewSide()
	return &warmSide{side, rows.New(&rows.Backend{
		Rule:  &rowroute.Rule{Topologies: side.Topology, ViewTTL: c.ViewTTL},
		Cache: side.Cache, Fleet: side.Fleet, Inbox: side.Inbox, History: side.History,
	}, rows.Config{PhaseTimeout: time.Minute, Degraded: func(string) bool { return false }})}
}

func (s *warmSide) read(ctx context.Context, k keyspace.Key) (row rowroute.Row) {
	s.rows.Read(ctx, []keyspace.Key{k}, func(_ []int, got []rowroute.Row) { row = got[0] })
	return row
}

// movingRow is a row whose entry a change moves to another server.
type movingRow struct {
	key      keyspace.Key
	from, to cache.Ref
}

// movingRows returns those of the rows 1 to n that are on the named shard and whose entries move.
func (c *warmCluster) movingRows(name string, n int, before, after *topology.Topology) (all []movingRow) {
	for id := 1; id <= n; id++ {
		k := c.Key(id)
		if after.Shards[after.ShardOf(k.ShardKey, k.ShardVnode)].Name != name {
			continue
		}
		view := shard.View{Epoch: after.Epoch, Phase: shard.Preparing, From: before.Epoch}
		copies := after.Copies(view, k.CacheVnode, k.ShardVnode)
		if from, to, moves := copies.Moves(); moves {
			all = append(all, movingRow{k.Clone(), rowroute.Ref(after, from, &k), rowroute.Ref(after, to, &k)})
		}
	}
	return all
}

// newWarmer returns a warmer of sidecar s for the named shard.
func (c *warmCluster) newWarmer(s *warmSide, name, token string) *warmer {
	return &warmer{
		shard: name, confirmation: s.Fleet.Confirmation(name), cache: s.Cache, servers: s.Servers, keyspaces: c.Keyspaces,
		viewTTL: c.ViewTTL, token: token, log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
}

// warm steps w until it is done, or has nothing to do although its view is valid, and reports whether it is done. The
// view is checked because on a busy machine it may expire before it is confirmed again.
func (c *warmCluster) warm(w *warmer, view shard.View, viewAge time.Duration) bool {
	c.t.Helper()
	rig.Await(c.t, "the warmer is done or idle", func() bool {
		more, err := w.step(c.t.Context(), c.Now, view, viewAge, rowroute.PhaseHold(c.ViewTTL))
		if err != nil {
			c.t.Fatal(err)
		}
		_, valid := w.viewExpiry()
		return w.isDone(view) || valid && !more
	})
	return w.isDone(view)
}

// Guards P3 and P5. Each entry is copied once, before any reader looks for it on its new server. A write in between
// invalidates both copies. An entry that is filled on the former server in between is copied before that is closed.
func TestEntriesAreCopiedBeforeTheyAreReadOnTheirNewServers(t *testing.T) {
	c := newWarmCluster(t, 2)
	s, other := c.newSide(), c.newSide()
	const n = 300
	c.Fill(n)
	for id := 1; id <= n; id++ {
		if row := s.read(t.Context(), c.Key(id)); row.Err != nil || !row.Found {
			t.Fatalf("user:%d: %+v", id, row)
		}
	}
	before := c.Now
	next, err := topology.WeighCache(before, "c1", 3)
	c.Change(next, err)
	const name = "s1"
	all := c.movingRows(name, n, before, c.Now)
	if len(all) < 10 {
		t.Fatalf("%d rows move", len(all))
	}
	view := c.Advance(name, shard.Preparing, before.Epoch)

	first, second := c.newWarmer(s, name, "first"), c.newWarmer(other, name, "second")
	if !c.warm(first, view, rowroute.WarmAfter(rowroute.PhaseHold(c.ViewTTL))) {
		t.Fatal("the entries have not been copied")
	}
	for _, m := range all {
		if from, to := c.EntryAt(m.from), c.EntryAt(m.to); from == nil || !bytes.Equal(from, to) {
			t.Fatalf("%s: %q became %q", m.key.Text, from, to)
		}
	}
	copied := c.Count("ringside_cache_carried_total")
	if !c.warm(second, view, rowroute.WarmAfter(rowroute.PhaseHold(c.ViewTTL))) ||
		copied != len(all) || c.Count("ringside_cache_carried_total") != copied {
		t.Errorf("%d of %d copied, and %d by the next one", copied, len(all), c.Count("ringside_cache_carried_total")-copied)
	}

	written := all[1]
	increment := keyspace.Op{Kind: keyspace.Increment, Key: written.key, Column: "version", Delta: 1}
	if _, err := other.rows.Write(t.Context(), increment); err != nil {
		t.Fatal(err)
	}
	if from, to := c.EntryAt(written.from), c.EntryAt(written.to); from != nil || to != nil {
		t.Errorf("after a write there are %q and %q", from, to)
	}
	read := func(s *warmSide) {
		t.Helper()
		row := s.read(t.Context(), written.key)
		if v, err := testrig.VersionOf(row.Body); row.Err != nil || err != nil || v != 1 {
			t.Errorf("version %d, %v, %v", v, row.Err, err)
		}
	}
	read(s)
	if from, to := c.EntryAt(written.from), c.EntryAt(written.to); from == nil || to != nil {
		t.Errorf("after a read there are %q and %q", from, to)
	}

	view = c.Advance(name, shard.Active, before.Epoch)
	if c.warm(second, view, 0) {
		t.Error("it is closed before the phase has been held")
	}
	if from, to := c.EntryAt(written.from), c.EntryAt(written.to); from == nil || !bytes.Equal(from, to) {
		t.Errorf("what was filled meanwhile: %q became %q", from, to)
	}
	if !c.warm(second, view, rowroute.PhaseHold(c.ViewTTL)) || !c.warm(first, view, 0) {
		t.Error("it is not closed")
	}
	loads := c.Count("ringside_cache_loads_total")
	read(other)
	for _, m := range all {
		if row := other.read(t.Context(), m.key); row.Err != nil {
			t.Error(row.Err)
		}
	}
	if n := c.Count("ringside_cache_loads_total") - loads; n != 0 {
		t.Errorf("%d rows were loaded", n)
	}
}

// A failing source does not keep a shard in phase Preparing, since readers can copy its entries later.
func TestPreparingDoesNotWaitForAServerThatFails(t *testing.T) {
	c := newWarmCluster(t, 2)
	s := c.newSide()
	before := c.Now
	next, err := topology.WeighCache(before, "c1", 3)
	c.Change(next, err)
	view := c.Advance("s1", shard.Preparing, before.Epoch)
	if err := c.Caches["c2"].Kill(); err != nil {
		t.Fatal(err)
	}
	w := c.newWarmer(s, "s1", "a")
	// fail steps the warmer until it hits the dead server, as if that had been failing for the given time already. It
	// takes several steps if the view has expired, because the warmer then contacts no server.
	fail := func(already time.Duration) {
		t.Helper()
		rig.Await(t, "a server that is dead is asked", func() bool {
			for i := range w.sources {
				w.sources[i].failingSince = time.Now().Add(-already)
			}
			_, err := w.step(t.Context(), c.Now, view, time.Hour, rowroute.PhaseHold(c.ViewTTL))
			return err != nil
		})
	}
	fail(0)
	if w.isDone(view) {
		t.Error("it is done at once")
	}
	fail(2 * sourceFailureGrace)
	if !w.isDone(view) {
		t.Error("it waits")
	}
	active := c.Advance("s1", shard.Active, before.Epoch)
	view = active
	fail(0)
	fail(2 * sourceFailureGrace)
	if w.isDone(active) {
		t.Error("phase active does not wait for it")
	}
}
