package reconcile

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rowroute"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/testrig"
	"ringside/sidecar/topology"
)

// warmCluster is the rig, with the test in the place of the shard reconcilers.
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

// moving are the rows of one shard that a change takes to another server, by their former and present entries.
type moving struct {
	key     keyspace.Key
	was, is cache.Ref
}

// movingOf lists the moving ones of rows 1 to n of a shard.
func (c *warmCluster) movingOf(name string, n int, before, after *topology.Topology) (all []moving) {
	for id := 1; id <= n; id++ {
		k := c.Key(id)
		if after.Shards[after.ShardOf(k.ShardKey, k.ShardVnode)].Name != name {
			continue
		}
		view := shard.View{Epoch: after.Epoch, Phase: shard.Preparing, From: before.Epoch}
		copies := after.Copies(view, k.CacheVnode, k.ShardVnode)
		if was, is, moves := copies.Moves(); moves {
			all = append(all, moving{k.Clone(), rowroute.Ref(after, was, &k), rowroute.Ref(after, is, &k)})
		}
	}
	return all
}

// newWarmer is one of a sidecar without keepers.
func (c *warmCluster) newWarmer(s *warmSide, name, token string) *warmer {
	return &warmer{
		shard: name, confirmation: s.Fleet.Confirmation(name), cache: s.Cache, servers: s.Servers, keyspaces: c.Keyspaces,
		viewTTL: c.ViewTTL, token: token, log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
}

// warm has a warmer work until it is done, or has nothing to do although its view holds: on a busy machine a view may end before it is confirmed again.
func (c *warmCluster) warm(k *warmer, view shard.View, seen time.Duration) bool {
	c.t.Helper()
	c.Await("the carrier has something to do, or nothing", func() bool {
		more, err := k.step(c.t.Context(), c.Now, view, seen, rowroute.PhaseHold(c.ViewTTL))
		if err != nil {
			c.t.Fatal(err)
		}
		_, holds := k.until()
		return k.isDone(view) || holds && !more
	})
	return k.isDone(view)
}

// Guards P3 and P5: entries are in their new places before anybody reads them there, once; what is written meanwhile is put out of reach in both places;
// what is filled meanwhile in the former place is taken over before that is closed.
func TestEntriesAreTakenOverBeforeTheyAreReadInTheirNewPlaces(t *testing.T) {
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
	all := c.movingOf(name, n, before, c.Now)
	if len(all) < 10 {
		t.Fatalf("%d rows move", len(all))
	}
	view := c.Advance(name, shard.Preparing, before.Epoch)

	first, second := c.newWarmer(s, name, "first"), c.newWarmer(other, name, "second")
	if !c.warm(first, view, rowroute.WarmAfter(rowroute.PhaseHold(c.ViewTTL))) {
		t.Fatal("the entries have not been taken over")
	}
	for _, m := range all {
		if was, is := c.EntryAt(m.was), c.EntryAt(m.is); was == nil || !bytes.Equal(was, is) {
			t.Fatalf("%s: %q became %q", m.key.Text, was, is)
		}
	}
	carried := c.Count("ringside_cache_carried_total")
	if !c.warm(second, view, rowroute.WarmAfter(rowroute.PhaseHold(c.ViewTTL))) || carried != len(all) || c.Count("ringside_cache_carried_total") != carried {
		t.Errorf("%d of %d carried, and %d by the next one", carried, len(all), c.Count("ringside_cache_carried_total")-carried)
	}

	written := all[1]
	if _, err := other.rows.Write(t.Context(), keyspace.Op{Kind: keyspace.Increment, Key: written.key, Column: "version", Delta: 1}); err != nil {
		t.Fatal(err)
	}
	if was, is := c.EntryAt(written.was), c.EntryAt(written.is); was != nil || is != nil {
		t.Errorf("after a write there are %q and %q", was, is)
	}
	read := func(s *warmSide) {
		t.Helper()
		row := s.read(t.Context(), written.key)
		if v, err := testrig.VersionOf(row.Body); row.Err != nil || err != nil || v != 1 {
			t.Errorf("version %d, %v, %v", v, row.Err, err)
		}
	}
	read(s)
	if was, is := c.EntryAt(written.was), c.EntryAt(written.is); was == nil || is != nil {
		t.Errorf("after a read there are %q and %q", was, is)
	}

	view = c.Advance(name, shard.Active, before.Epoch)
	if c.warm(second, view, 0) {
		t.Error("it is closed before the phase has been held")
	}
	if was, is := c.EntryAt(written.was), c.EntryAt(written.is); was == nil || !bytes.Equal(was, is) {
		t.Errorf("what was filled meanwhile: %q became %q", was, is)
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

// A server that cannot be used does not keep a shard in phase preparing: readers may find what it holds later on.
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
	k := c.newWarmer(s, "s1", "a")
	// fail has the carrier meet the dead server, which has failed for so long already. Without a view that holds it asks nobody.
	fail := func(already time.Duration) {
		t.Helper()
		c.Await("a server that is dead is asked", func() bool {
			for i := range k.sources {
				k.sources[i].failing = time.Now().Add(-already)
			}
			_, err := k.step(t.Context(), c.Now, view, time.Hour, rowroute.PhaseHold(c.ViewTTL))
			return err != nil
		})
	}
	fail(0)
	if k.isDone(view) {
		t.Error("it is done at once")
	}
	fail(2 * failingFor)
	if !k.isDone(view) {
		t.Error("it waits")
	}
	active := c.Advance("s1", shard.Active, before.Epoch)
	view = active
	fail(0)
	fail(2 * failingFor)
	if k.isDone(active) {
		t.Error("phase active does not wait for it")
	}
}
