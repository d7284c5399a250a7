package rows

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/testrig"
	"ringside/sidecar/topology"
)

// A flush covers a later one only while no entry can have been filled under its names.
func TestFlushCovers(t *testing.T) {
	first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "10.0.0.1:6379", Weight: 1, RunID: "r1", Gen: 1}},
		[]topology.Shard{{Name: "s1", Weight: 1, MaxConnections: 8}, {Name: "s2", Weight: 1, MaxConnections: 8}})
	if err != nil {
		t.Fatal(err)
	}
	flushed, err := topology.RaiseFlush(first, "s1")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		t    *topology.Topology
		name string
		view shard.View
		want bool
	}{
		{first, "s1", shard.View{Epoch: 1, Phase: shard.Done}, false},
		{flushed, "s1", shard.View{Epoch: 1, Phase: shard.Done}, true},
		{flushed, "s1", shard.View{Epoch: 2, Phase: shard.Preparing, From: 1}, true},
		{flushed, "s1", shard.View{Epoch: 2, Phase: shard.Active, From: 1}, false},
		{flushed, "s1", shard.View{Epoch: 2, Phase: shard.Done, From: 1}, false},
		{flushed, "s1", shard.View{Epoch: 3, Phase: shard.Preparing, From: 2}, false},
		{flushed, "s2", shard.View{Epoch: 1, Phase: shard.Done}, false},
		{flushed, "s9", shard.View{Epoch: 1, Phase: shard.Done}, false},
	} {
		if got := flushCovers(c.t, c.name, c.view); got != c.want {
			t.Errorf("epoch %d, %s at %v: %v", c.t.Epoch, c.name, c.view, got)
		}
	}
}

// Guards P3: rows are changed repeatedly on their shards, bypassing the sidecars, during ring changes and a flush. In
// every phase, no reader sees an old row once the follower has deleted the entries.
func TestChangedRowsAreDeletedWhereverTheyAre(t *testing.T) {
	c := newRowCluster(t, 2)
	reconciling, following := c.newSide(true), c.newSide(false)
	const n = 16
	c.Fill(n)
	v := &Follower{backend: following.Backend, keyspaces: c.Keyspaces}
	var keys []keyspace.Key
	var changed []cdc.Key
	for id := 1; id <= n; id++ {
		k := c.Key(id)
		keys, changed = append(keys, k), append(changed, cdc.Key{Keyspace: k.Keyspace, Text: k.Text, ShardKey: k.ShardKey})
	}
	var conns []*pgx.Conn
	for _, sh := range c.Shards {
		conn := rig.Connect(t, sh.DSN)
		conns = append(conns, conn)
	}
	version := int64(0)
	changeAndRead := func() {
		version++
		for _, conn := range conns {
			if _, err := conn.Exec(t.Context(), "update users set version = $1", version); err != nil {
				t.Fatal(err)
			}
		}
		// Like package cdc, deliver the rows again until the invalidation succeeds.
		rig.Await(t, "the entries are deleted", func() bool { return v.invalidate(t.Context(), changed) == nil })
		for side, s := range []*rowSide{reconciling, following, reconciling} {
			for i, row := range s.read(t.Context(), keys) {
				if got, err := testrig.VersionOf(row.Body); row.Err != nil || err != nil || got != version {
					t.Fatalf("side %d reads %s as %s, %v; version %d is on the shard",
						side, keys[i].Text, row.Body, row.Err, version)
				}
			}
		}
	}
	applyChange := func(next *topology.Topology, err error) (rounds int) {
		t.Helper()
		changeAndRead()
		c.Change(next, err)
		done := func() bool {
			for _, s := range c.sides {
				for _, sh := range c.Shards {
					if v, _ := s.Fleet.Confirmation(sh.Name).View(); v.Epoch != c.Now.Epoch || v.Phase != shard.Done {
						return false
					}
				}
			}
			return true
		}
		rig.Await(t, "the change is carried out", func() bool {
			changeAndRead()
			rounds++
			return done()
		})
		c.Settle()
		changeAndRead()
		return rounds
	}
	t.Logf("rounds while c2 is drained: %d", applyChange(topology.WeighCache(c.Now, "c2", 0)))
	t.Logf("rounds while it comes back: %d", applyChange(topology.WeighCache(c.Now, "c2", 1)))
	t.Logf("rounds while s1 is flushed: %d", applyChange(topology.RaiseFlush(c.Now, "s1")))
	if version < 10 {
		t.Errorf("only %d changes were made", version)
	}
}

// An unreachable cache server is an error, so that the rows are delivered again, until a topology drops the server.
func TestInvalidationFailsWhileAServerIsUnreachable(t *testing.T) {
	c := newRowCluster(t, 2)
	s := c.newSide(true)
	c.Fill(40)
	v := &Follower{backend: s.Backend, keyspaces: c.Keyspaces}
	var changed []cdc.Key
	for id := 1; id <= 40; id++ {
		k := c.Key(id)
		changed = append(changed, cdc.Key{Keyspace: k.Keyspace, Text: k.Text, ShardKey: k.ShardKey})
	}
	rig.Must(t, v.invalidate(t.Context(), changed))
	if err := c.Caches["c2"].Kill(); err != nil {
		t.Fatal(err)
	}
	if err := v.invalidate(t.Context(), changed); err == nil {
		t.Error("rows on a server that is gone count as deleted")
	}
	c.Change(topology.MarkDown(c.Now, []string{"c2"}))
	rig.Await(t, "the rest is deleted", func() bool { return v.invalidate(t.Context(), changed) == nil })
	if err := v.invalidate(t.Context(), []cdc.Key{{Text: []byte("nobody's")}}); err != nil {
		t.Errorf("a row that no key names: %v", err)
	}
}

// Guards P3: the follower is at a view that freezes the row, while other sidecars may be at the view before it or at
// the one after it. It deletes the entries of both.
func TestChangedRowsAreDeletedWhileTheyAreFrozen(t *testing.T) {
	for what, lost := range map[string]bool{"a flush": false, "a lost server": true} {
		t.Run(what, func(t *testing.T) {
			c := newRowCluster(t, 2)
			s := c.newSide(false)
			before, k := c.Now, c.rowOn("c1")
			name := before.Shards[before.ShardOf(k.ShardKey, k.ShardVnode)].Name
			var readable []*topology.Topology
			if lost {
				c.Change(topology.MarkDown(before, []string{"c1"}))
			} else {
				c.Change(topology.RaiseFlush(before, name))
				readable = append(readable, before)
			}
			c.Advance(name, shard.Preparing, before.Epoch)
			var entries []cache.Ref
			for _, by := range append(readable, c.Now) {
				view := shard.View{Epoch: by.Epoch, Phase: shard.Done}
				ref := rowroute.Ref(by, by.ReadCopy(view, k.CacheVnode, k.ShardVnode), &k)
				old := cache.AppendValue(nil, time.Now(), time.Now().Add(time.Hour), []byte("old"))
				if err := c.Client(ref.Server).Set(t.Context(), ref.Name, old, time.Hour).Err(); err != nil {
					t.Fatal(err)
				}
				entries = append(entries, ref)
			}

			gone, err := s.Invalidate(t.Context(), name, []keyspace.Key{k})
			rig.Must(t, err)
			for _, ref := range entries {
				if left := c.EntryAt(ref); left != nil {
					t.Errorf("%s on %s is still %q", ref.Name, ref.Server, left)
				}
			}
			if gone[0] {
				t.Error("the copies count as gone before all sidecars can have heard the new view")
			}
		})
	}
}
