package rows

import (
	"errors"
	"sync"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// Guards P4: a committed write that cannot be cleaned, because its cache server is paused, is reported as such. It is
// not repeated, although the ring has changed meanwhile.
func TestACommittedWriteIsNotTriedAgain(t *testing.T) {
	c := newRowCluster(t, 2)
	c.StepTimeout = 2 * time.Second // shorter than the server's pause
	s := c.newSide(false)
	c.Fill(50)
	k := c.Key(7)
	increment := keyspace.Op{Kind: keyspace.Increment, Key: k, Column: "version", Delta: 1}
	if out, err := s.Write(t.Context(), increment); err != nil || out.Value != 1 {
		t.Fatalf("%+v %v", out, err)
	}
	p, err := s.locate(&k, "")
	if err != nil {
		t.Fatal(err)
	}
	dsn := c.Shards[0].DSN
	if p.shard != c.Shards[0].Name {
		dsn = c.Shards[1].DSN
	}
	conn := rig.Connect(t, dsn)
	if _, err := conn.Exec(t.Context(), "begin; select from users where id = 7 for update"); err != nil {
		t.Fatal(err)
	}
	written := make(chan error)
	go func() {
		_, err := s.Write(t.Context(), increment)
		written <- err
	}()
	rig.Await(t, "poison on the entry", func() bool {
		entry, _ := c.Client(p.ref.Server).Get(t.Context(), p.ref.Name).Result()
		return len(entry) > 0 && entry[0] == 'P'
	})
	server := c.Caches[p.ref.Server]
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	next, err := topology.WeighCache(c.Now, "c1", 3)
	c.Change(next, err)
	if _, err := conn.Exec(t.Context(), "commit"); err != nil {
		t.Fatal(err)
	}
	resumed := time.AfterFunc(4*time.Second, func() {
		if err := server.Resume(); err != nil {
			t.Error(err)
		}
	})
	defer resumed.Stop()
	err = <-written
	if _, ok := errors.AsType[*rowroute.WrittenError](err); !ok {
		t.Errorf("the write was answered with %v", err)
	}
	var version int
	if err := conn.QueryRow(t.Context(), "select version from users where id = 7").Scan(&version); err != nil || version != 2 {
		t.Errorf("the row was raised to %d, want 2; %v", version, err)
	}
}

// Guards P3: a writer commits before a ring change and cleans the former copy only after the warmer has copied it. It
// deletes the new copy too, although readers do not use that one yet.
func TestALateWriteCleansACopyThatIsNotReadYet(t *testing.T) {
	c := newRowCluster(t, 2)
	s := c.newSide(false)
	before, k := c.Now, c.rowOn("c2")
	c.Change(topology.WeighCache(before, "c2", 0))
	name := c.Now.Shards[c.Now.ShardOf(k.ShardKey, k.ShardVnode)].Name
	copies := c.Now.Copies(c.Advance(name, shard.Preparing, before.Epoch), k.CacheVnode, k.ShardVnode)
	entries := rowroute.Written(c.Now, &copies, &k)
	if len(entries) != 2 {
		t.Fatalf("the row has the entries %v, want a former and a new one", entries)
	}
	warmed := cache.AppendValue(nil, time.Now(), time.Now().Add(time.Hour), []byte("old"))
	if err := c.Client(entries[1].Server).Set(t.Context(), entries[1].Name, warmed, time.Hour).Err(); err != nil {
		t.Fatal(err)
	}
	late := &commit{Service: s.Service, keys: []keyspace.Key{k}, sentAt: time.Now().Add(-2 * c.ViewTTL)}
	late.loc.shard, late.entries = name, entries[:1:1]
	if _, err := late.guard(t.Context()); err != nil || c.EntryAt(entries[1]) != nil {
		t.Errorf("guard: %v; the entry in the new place is %q", err, c.EntryAt(entries[1]))
	}
}

// waysToLoseC1 make cache server c1 unusable, and publish a topology that says so.
var waysToLoseC1 = map[string]func(*rowCluster){
	"replaced": func(c *rowCluster) {
		rig.Must(c.t, errors.Join(c.Caches["c1"].Kill(), c.Caches["c1"].Restart(c.t.Context())))
		runID := c.Client("c1").InfoMap(c.t.Context(), "server").Item("Server", "run_id")
		c.Change(topology.AdoptRuns(c.Now, map[string]string{"c1": runID}))
	},
	"taken out": func(c *rowCluster) {
		rig.Must(c.t, c.Caches["c1"].Kill())
		c.Change(topology.MarkDown(c.Now, []string{"c1"}))
	},
}

func TestAWriteThatCannotPoisonALostServerDoesNotHoldTheView(t *testing.T) {
	for name, lose := range waysToLoseC1 {
		t.Run(name, func(t *testing.T) {
			c := newRowCluster(t, 2)
			s := c.newSide(false)
			c.Fill(100)
			c.Settle()
			k, other := c.rowOn("c1"), c.rowOn("c2")
			lose(c)

			w := &write{Service: s.Service, op: keyspace.Op{Kind: keyspace.Increment, Key: k, Column: "version", Delta: 1}}
			if err := w.attempt(t.Context()); !isStale(err) || w.reachedShard {
				t.Errorf("reached the shard: %v; error: %v", w.reachedShard, err)
			}
			if _, err := s.increment(t, other); err != nil {
				t.Errorf("a row on another server: %v", err)
			}
			c.newSide(true)
			c.Settle()
			if _, err := s.increment(t, k); err != nil || s.version(t, k) != 1 {
				t.Errorf("after the view has changed: %v", err)
			}
		})
	}
}

func TestACommitThatCannotPoisonALostServerDoesNotHoldTheView(t *testing.T) {
	for name, lose := range waysToLoseC1 {
		t.Run(name, func(t *testing.T) {
			c, client, reader, keys := newSQLCluster(t, false)
			lose(c)
			cached := c.Client("c2").DBSize(t.Context()).Val()
			client.must("begin; update users set version = version + 1")
			client.onExec = sync.OnceFunc(func() { // the commit has released the view, to wait for the next
				if left := c.Client("c2").DBSize(t.Context()).Val(); left != cached {
					t.Errorf("the commit has tried to poison: the other server has %d of its %d keys", left, cached)
				}
				c.newSide(true)
			})
			rig.Must(t, client.commit(false))
			c.Settle()
			c.wantCached(reader, keys, 1)
		})
	}
}

// Cache servers that fail together can be voted out in separate epochs. Each freeze is short enough, but not their sum.
func TestAWriteWaitsOutFreezesInARow(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := newRowCluster(t, 2)
	s := c.newSide(false)
	s.cfg.PhaseTimeout = 10 * time.Second
	c.Fill(100)
	k, from := c.Key(1), c.Now.Epoch
	name := c.Now.Shards[c.Now.ShardOf(k.ShardKey, k.ShardVnode)].Name
	written := make(chan error, 1)
	for freeze := range freezesInARow {
		c.Change(topology.RaiseFlush(c.Now, name))
		c.Advance(name, shard.Preparing, from)
		if freeze == 0 {
			go func() {
				_, err := s.increment(t, k)
				written <- err
			}()
		}
		select {
		case err := <-written:
			t.Fatalf("the write has ended in freeze %d: %v", freeze+1, err)
		case <-time.After(s.cfg.PhaseTimeout * 7 / 10):
		}
	}
	c.Advance(name, shard.Done, from)
	if err := <-written; err != nil || s.version(t, k) != 1 {
		t.Errorf("after the freezes: %v", err)
	}
}
