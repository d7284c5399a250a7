package rows

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard/keyspace"
)

// addKeyspace serves a further keyspace on the table users, sharded by id, and returns a function that makes its keys.
func (c *rowCluster) addKeyspace(pattern string) func(text string) keyspace.Key {
	c.t.Helper()
	name, _, _ := strings.Cut(pattern, ":")
	ks, err := keyspace.Compile(keyspace.Spec{
		Name: name, Pattern: pattern, Table: "public.users", ShardBy: "id", TTL: time.Hour, NegativeTTL: time.Hour,
	})
	if err != nil {
		c.t.Fatal(err)
	}
	next, err := keyspace.NewSet(append([]*keyspace.Keyspace{ks}, c.Keyspaces.Keyspaces()...))
	if err != nil {
		c.t.Fatal(err)
	}
	c.Keyspaces.Replace(next)
	return func(text string) (k keyspace.Key) {
		if ok, err := c.Keyspaces.Match(ring.NewHasher(), []byte(text), &k); !ok {
			c.t.Fatalf("%s: %v", text, err)
		}
		return k
	}
}

// onShardOf runs statements on the shard that has a row, and returns the session.
func (c *rowCluster) onShardOf(k keyspace.Key, statements string) *pgx.Conn {
	c.t.Helper()
	conn, err := pgx.Connect(c.t.Context(), c.Shards[c.Now.RowShard(&k)].DSN)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.PgConn().Conn().Close() }) // the test is over
	if _, err := conn.Exec(c.t.Context(), statements); err != nil {
		c.t.Fatal(err)
	}
	return conn
}

// Guards P3 for two keyspaces on one table: the other keyspace's copy is poisoned before the commit and deleted after
// it, and is withheld if its server cannot be reached.
func TestAWriteInvalidatesTheRowInEveryKeyspace(t *testing.T) {
	c := newRowCluster(t, 2)
	twin := c.addKeyspace("twin:{id:int}")
	a, b := c.newSide(true), c.newSide(true)
	c.enableOutbox(a, 0)
	c.Fill(1000)
	server := func(k keyspace.Key) string { return c.Now.Caches[c.Now.CacheOf(k.CacheVnode)].Name }
	var written, other keyspace.Key
	for id := 1; id == 1 || server(written) != "c2" || server(other) != "c1"; id++ {
		written, other = c.Key(id), twin(fmt.Sprint("twin:", id))
	}
	awaitCached := func(version int64) {
		t.Helper()
		rig.Await(t, "the other keyspace has a copy", func() bool {
			if got := b.version(t, other); got != version {
				t.Fatalf("version %d, %d was acknowledged", got, version)
			}
			return c.isCached(other)
		})
	}
	awaitCached(0)
	loc, err := b.locate(&other, "")
	if err != nil {
		t.Fatal(err)
	}

	holder := c.onShardOf(written, "begin; select from users for update")
	result := make(chan error)
	go func() {
		_, err := a.increment(t, written)
		result <- err
	}()
	rig.Await(t, "poison on the other copy", func() bool { return cache.Kind(c.EntryAt(loc.ref)) == cache.KindPoison })
	if _, err := holder.Exec(t.Context(), "commit"); err != nil {
		t.Fatal(err)
	}
	if err := <-result; err != nil || c.EntryAt(loc.ref) != nil {
		t.Fatalf("%v; the other entry is %q", err, c.EntryAt(loc.ref))
	}
	awaitCached(1)

	c.partition(a, "c1")
	if _, err := a.increment(t, written); err != nil {
		t.Fatal(err)
	}
	if !c.isCached(other) {
		t.Fatal("the copy is gone: nothing is shown")
	}
	if got := b.version(t, other); got != 2 {
		t.Errorf("version %d, 2 was acknowledged", got)
	}
}

func TestAKeyspaceThatWritersCannotInvalidateIsNotCached(t *testing.T) {
	c := newRowCluster(t, 1)
	byVersion := c.addKeyspace("at:{id:int}:{version:int}")
	s := c.newSide(true)
	c.Fill(10)
	k := c.Key(1)
	c.onShardOf(k, "alter table users add unique (id, version)")
	rig.Await(t, "rows are cached", func() bool { return s.version(t, k) == 0 && c.isCached(k) })
	keys := []keyspace.Key{byVersion("at:1:0"), byVersion("at:1:1")}
	for version := range 2 {
		for i, row := range s.read(t.Context(), keys) {
			if row.Err != nil || row.Found != (i == version) {
				t.Errorf("at version %d, %s: %+v", version, keys[i].Text, row)
			}
		}
		if _, err := s.increment(t, k); err != nil {
			t.Fatal(err)
		}
	}
}
