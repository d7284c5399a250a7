package rows

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rowroute"
	"ringside/internal/testtier"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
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
	testtier.Slow(t)
	c := newRowCluster(t, 2)
	reconciling, following := c.newSide(true), c.newSide(false)
	const n = 16
	c.Fill(n)
	v := &Follower{backend: following.Backend, keyspaces: c.Keyspaces, log: slog.New(slog.DiscardHandler)}
	var keys []keyspace.Key
	var changed []cdc.Key
	for id := 1; id <= n; id++ {
		k := c.Key(id)
		keys, changed = append(keys, k), append(changed, cdc.Key{Keyspace: k.Keyspace, Text: k.Text, ShardKey: k.ShardKey})
	}
	var conns []*pgx.Conn
	for _, sh := range c.Shards {
		conn, err := pgx.Connect(t.Context(), sh.DSN)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close(context.Background()) }() // the test is over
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
		c.Await("the entries are deleted", func() bool { return v.invalidate(t.Context(), changed) == nil })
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
		for deadline := time.Now().Add(60 * time.Second); !done(); rounds++ {
			if time.Now().After(deadline) {
				t.Fatal("the change is not carried out within a minute")
			}
			changeAndRead()
		}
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
	v := &Follower{backend: s.Backend, keyspaces: c.Keyspaces, log: slog.New(slog.DiscardHandler)}
	var changed []cdc.Key
	for id := 1; id <= 40; id++ {
		k := c.Key(id)
		changed = append(changed, cdc.Key{Keyspace: k.Keyspace, Text: k.Text, ShardKey: k.ShardKey})
	}
	c.Await("the shards have been heard", func() bool { return v.invalidate(t.Context(), changed) == nil })
	if err := c.Caches["c2"].Kill(); err != nil {
		t.Fatal(err)
	}
	if err := v.invalidate(t.Context(), changed); err == nil {
		t.Error("rows on a server that is gone count as deleted")
	}
	c.Change(topology.MarkDown(c.Now, []string{"c2"}))
	c.Await("the rest is deleted", func() bool { return v.invalidate(t.Context(), changed) == nil })
	if err := v.invalidate(t.Context(), []cdc.Key{{Text: []byte("nobody's")}}); err != nil {
		t.Errorf("a row that no key names: %v", err)
	}
}

// Guards P3: while a flush begins, a sidecar that has not heard the shard's new view still reads the entries of the
// previous one, so the follower deletes those too.
func TestChangedRowsAreDeletedWhileAFlushBegins(t *testing.T) {
	c := newRowCluster(t, 1)
	s := c.newSide(false)
	c.Fill(10)
	before, k := c.Now, c.Key(7)
	c.Await("the row is cached", func() bool { return s.version(t, k) == 0 && c.isCached(k) })
	entry := rowroute.Ref(before, before.ReadCopy(shard.View{Epoch: before.Epoch, Phase: shard.Done}, k.CacheVnode, k.ShardVnode), &k)
	name := before.Shards[before.ShardOf(k.ShardKey, k.ShardVnode)].Name
	c.Change(topology.RaiseFlush(before, name))
	c.Advance(name, shard.Preparing, before.Epoch)

	var gone []bool
	c.Await("the row is invalidated", func() bool {
		var err error
		gone, err = s.Invalidate(t.Context(), name, []keyspace.Key{k})
		return err == nil
	})
	if left := c.EntryAt(entry); left != nil {
		t.Errorf("the entry of the previous view is still %q", left)
	}
	if gone[0] {
		t.Error("the copies count as gone before all sidecars can have heard the new view")
	}
}
