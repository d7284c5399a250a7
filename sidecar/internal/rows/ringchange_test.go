package rows

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/testrig"
	"ringside/sidecar/topology"
)

// moved counts the rows up to n that have another server in b than in a.
func (c *rowCluster) moved(n int, a, b *topology.Topology) (moved int) {
	for id := 1; id <= n; id++ {
		v := c.Key(id).CacheVnode
		if a.Caches[a.CacheOf(v)].Name != b.Caches[b.CacheOf(v)].Name {
			moved++
		}
	}
	return moved
}

// readAll reads rows 1 to n through a sidecar, many at a time.
func (c *rowCluster) readAll(s *rowSide, n int) {
	c.t.Helper()
	for from := 1; from <= n; from += 200 {
		var keys []keyspace.Key
		for id := from; id < from+200 && id <= n; id++ {
			keys = append(keys, c.Key(id))
		}
		for i, row := range s.read(c.t.Context(), keys) {
			if row.Err != nil || !row.Found {
				c.t.Fatalf("user:%d: found %v, %v", from+i, row.Found, row.Err)
			}
		}
	}
}

// Guards P5: a server joins and is drained again, each as a planned change, while only some of the cached rows are
// read. Hardly any row that changes servers is loaded from its shard, during the change or when all rows are read
// afterwards.
func TestAPlannedChangeCostsTheShardsNothing(t *testing.T) {
	rig.Soak(t)
	c := newRowCluster(t, 3)
	for range 2 {
		c.newSide(true)
	}
	rows, busy, pause := 4000, 400, time.Millisecond
	c.Fill(rows)
	c.readAll(c.sides[0], rows)

	stop := make(chan struct{})
	var readers sync.WaitGroup
	defer readers.Wait()
	defer close(stop)
	for i := range 4 {
		readers.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(pause):
				}
				id := 1 + rand.IntN(busy)
				if row := c.sides[i%2].read(context.Background(), []keyspace.Key{c.Key(id)})[0]; row.Err != nil || !row.Found {
					t.Errorf("user:%d: found %v, %v", id, row.Found, row.Err)
					return
				}
			}
		})
	}
	change := func(what string, next *topology.Topology, err error) {
		t.Helper()
		loads, carried := c.Count("ringside_cache_loads_total"), c.Count("ringside_cache_carried_total")
		before := c.Now
		c.Change(next, err)
		moved := c.moved(rows, before, c.Now)
		c.Settle()
		c.readAll(c.sides[1], rows)
		loads, carried = c.Count("ringside_cache_loads_total")-loads, c.Count("ringside_cache_carried_total")-carried
		t.Logf("%s: %d of %d rows moved, %d were carried, %d loaded", what, moved, rows, carried, loads)
		if moved < rows/8 || loads > moved/50 || carried < moved*9/10 {
			t.Errorf("%s: %d of %d rows moved, %d were carried, %d loaded; at most 2%% may be", what, moved, rows, carried, loads)
		}
	}
	c4 := c.StartCache("c4")
	next, err := topology.AddCache(c.Now, c4)
	c.Change(next, err)
	c.Settle()
	next, err = topology.Activate(c.Now, map[string]string{"c4": c4.RunID})
	change("c4 joins", next, err)
	next, err = topology.DrainCache(c.Now, "c4")
	change("c4 is drained", next, err)
}

// Guards P3 and P4: while servers join, are drained and change weight, no write is refused, and no sidecar returns an
// older version than one acknowledged before the read.
func TestWritesGoOnThroughPlannedChanges(t *testing.T) {
	c := newRowCluster(t, 3)
	for range 2 {
		c.newSide(true)
	}
	const rows = 40
	c.Fill(rows)
	var acked [rows + 1]atomic.Int64
	pause := rig.Size(20*time.Millisecond, time.Millisecond)
	var reads, writes atomic.Int64
	stop := make(chan struct{})
	var load sync.WaitGroup
	loop := func(f func() bool) {
		load.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if !f() {
					return
				}
			}
		})
	}
	for _, s := range c.sides {
		for range 4 {
			loop(func() bool {
				id := 1 + rand.IntN(rows)
				floor := acked[id].Load()
				row := s.read(context.Background(), []keyspace.Key{c.Key(id)})[0]
				v, err := testrig.VersionOf(row.Body)
				if row.Err != nil || err != nil || v < floor {
					t.Errorf("user:%d: version %d of %q, %v, %v; %d was acknowledged before",
						id, v, row.Body, row.Err, err, floor)
					return false
				}
				reads.Add(1)
				time.Sleep(rand.N(pause))
				return true
			})
		}
		loop(func() bool {
			id := 1 + rand.IntN(rows)
			op := keyspace.Op{Kind: keyspace.Increment, Key: c.Key(id), Column: "version", Delta: 1}
			out, err := s.Write(context.Background(), op)
			if err != nil {
				t.Errorf("writing user:%d: %v", id, err)
				return false
			}
			for old := acked[id].Load(); old < out.Value && !acked[id].CompareAndSwap(old, out.Value); old = acked[id].Load() {
			}
			writes.Add(1)
			time.Sleep(rand.N(4 * pause))
			return true
		})
	}
	c4 := c.StartCache("c4")
	next, err := topology.AddCache(c.Now, c4)
	c.Change(next, err)
	next, err = topology.Activate(c.Now, map[string]string{"c4": c4.RunID}) // the shards are still behind
	c.Change(next, err)
	c.Settle()
	next, err = topology.WeighCache(c.Now, "c1", 3)
	c.Change(next, err)
	c.Settle()
	next, err = topology.DrainCache(c.Now, "c4")
	c.Change(next, err)
	c.Settle()
	close(stop)
	load.Wait()
	t.Logf("%d reads, %d writes, %d carried", reads.Load(), writes.Load(), c.Count("ringside_cache_carried_total"))
	if reads.Load() < rig.Size[int64](200, 500) || writes.Load() < rig.Size[int64](20, 100) {
		t.Error("too little happened")
	}
}

// If a server stops while it hands over rows, the shards stay in their phase until a topology drops it, and then
// finish.
func TestTheFormerOwnerDiesWhileItsRowsAreHandedOver(t *testing.T) {
	c := newRowCluster(t, 2)
	c.StepTimeout = 2 * time.Second // shorter than the server's pause
	s := c.newSide(true)
	const rows = 200
	c.Fill(rows)
	c.readAll(s, rows)
	c3 := c.StartCache("c3")
	next, err := topology.AddCache(c.Now, c3)
	c.Change(next, err)
	c.Settle()
	next, err = topology.Activate(c.Now, map[string]string{"c3": c3.RunID})
	c.Change(next, err)
	rig.Await(t, "a shard is active", func() bool {
		v, _ := s.Fleet.Confirmation("s1").View()
		return v.Epoch == c.Now.Epoch && v.Phase == shard.Active
	})
	if err := c.Caches["c1"].Pause(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(3 * rowroute.PhaseHold(c.ViewTTL)) // longer than the phase is held
	if v, _ := s.Fleet.Confirmation("s1").View(); v.Phase != shard.Active {
		t.Errorf("s1 is at %v although c1 could not be closed", v)
	}
	c.readAll(s, rows)
	next, err = topology.MarkDown(c.Now, []string{"c1"})
	c.Change(next, err)
	for _, sh := range c.Shards {
		rig.Await(t, sh.Name+" does without c1", func() bool {
			v, _ := s.Fleet.Confirmation(sh.Name).View()
			return v.Epoch == c.Now.Epoch && (v.Phase == shard.Active || v.Phase == shard.Done)
		})
	}
	for id := 1; id <= 20; id++ {
		_, err := s.Write(t.Context(), keyspace.Op{Kind: keyspace.Increment, Key: c.Key(id), Column: "version", Delta: 1})
		if err != nil {
			t.Errorf("writing user:%d: %v", id, err)
		}
		row := s.read(t.Context(), []keyspace.Key{c.Key(id)})[0]
		if v, err := testrig.VersionOf(row.Body); row.Err != nil || err != nil || v != 1 {
			t.Errorf("user:%d: version %d, %v, %v", id, v, row.Err, err)
		}
	}
	c.Settle()
	if err := c.Caches["c1"].Resume(); err != nil {
		t.Fatal(err)
	}
}

// A sidecar that starts while a shard is at an earlier topology fetches that topology from the shard, and serves the
// shard's rows by it.
func TestAnEarlierTopologyComesFromTheShard(t *testing.T) {
	c := newRowCluster(t, 2)
	first := c.newSide(false)
	c.Fill(50)
	c.readAll(first, 50)
	next, err := topology.WeighCache(c.Now, "c1", 3)
	if err != nil {
		t.Fatal(err)
	}
	was := c.Now
	c.Now = next
	second := c.newSide(false) // has only the later topology; no reconciler advances the shards
	rig.Await(t, "the sidecar knows the topology that the shards are at", func() bool {
		return second.Rule.Topologies.At(was.Epoch) != nil
	})
	rig.Await(t, "it has heard of both shards", func() bool {
		for _, sh := range c.Shards {
			if v, _ := second.Fleet.Confirmation(sh.Name).View(); v.Epoch != was.Epoch {
				return false
			}
		}
		return true
	})
	loads := c.Count("ringside_cache_loads_total")
	c.readAll(second, 50)
	if n := c.Count("ringside_cache_loads_total") - loads; n != 0 {
		t.Errorf("%d of 50 rows were loaded", n)
	}
	op := keyspace.Op{Kind: keyspace.Increment, Key: c.Key(7), Column: "version", Delta: 1}
	if _, err := second.Write(t.Context(), op); err != nil {
		t.Error(err)
	}
	row := first.read(t.Context(), []keyspace.Key{c.Key(7)})[0]
	if v, err := testrig.VersionOf(row.Body); err != nil || v != 1 {
		t.Errorf("version %d, %v after a write through the other sidecar", v, err)
	}
}

// A write that is so slow that entries may have reached new servers cleans the entries that later views have added.
func TestALateWriteCleansWhatTheViewHasAdded(t *testing.T) {
	c := newRowCluster(t, 2)
	s := c.newSide(true)
	c.Fill(200)
	before := c.Now
	next, err := topology.WeighCache(c.Now, "c1", 3)
	c.Change(next, err)
	var k keyspace.Key
	for id := 1; ; id++ {
		if k = c.Key(id); before.CacheOf(k.CacheVnode) != next.CacheOf(k.CacheVnode) {
			break
		}
	}
	name := next.Shards[next.ShardOf(k.ShardKey, k.ShardVnode)].Name
	c.Settle()
	// As if its commit had been sent before the change.
	late := &commit{Service: s.Service, keys: []keyspace.Key{k}, sentAt: time.Now().Add(-time.Minute)}
	view := shard.View{Epoch: before.Epoch, Phase: shard.Done}
	copies := before.Copies(view, k.CacheVnode, k.ShardVnode)
	done := rowroute.Written(before, &copies, &k)
	late.loc.shard, late.entries = name, done

	if row := s.read(t.Context(), []keyspace.Key{k})[0]; row.Err != nil {
		t.Fatal(row.Err)
	}
	p, err := s.locate(&k, "")
	if err != nil {
		t.Fatal(err)
	}
	there := func() bool {
		n, err := c.Client(p.ref.Server).Exists(t.Context(), p.ref.Name).Result()
		if err != nil {
			t.Fatal(err)
		}
		return n == 1
	}
	if !there() {
		t.Fatal("the row is not cached in its new place")
	}
	if _, err := late.guard(t.Context()); err != nil || there() {
		t.Errorf("guard: %v; the entry in the new place is still there: %v", err, there())
	}
	// A write within view_ttl does not ask the shard.
	s.read(t.Context(), []keyspace.Key{k})
	late.sentAt, late.entries = time.Now(), done
	if _, err := late.guard(t.Context()); err != nil || !there() {
		t.Errorf("guard: %v; the entry in the new place is gone: %v", err, !there())
	}
	// If the shard cannot be asked, the outcome is unknown.
	late.sentAt, late.loc.shard = time.Now().Add(-time.Minute), "s9"
	if _, err := late.guard(t.Context()); publicError(err) == nil {
		t.Error("a late write was acknowledged although its shard could not be asked")
	}
}
