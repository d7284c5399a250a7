package rows

import (
	"fmt"
	"slices"
	"testing"

	"ringside/shard/keyspace"
)

// Guards P3: a cascade's row is withheld like the written one, if its cache server cannot be reached.
func TestACascadeUsesTheOutbox(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	c.enableOutbox(client.side, 0)
	on := func(server string) keyspace.Key {
		return keys[slices.IndexFunc(keys, func(k keyspace.Key) bool {
			return c.Now.Caches[c.Now.CacheOf(k.CacheVnode)].Name == server
		})]
	}
	written, other := on("c2"), on("c1")
	client.must(fmt.Sprintf(`create function follow() returns trigger language plpgsql as $$ begin
	update users set version = new.version where id = %s; return null; end $$;
create trigger follow after update on users for each row when (new.id = %s) execute function follow()`,
		other.ShardKey, written.ShardKey))

	c.partition(client.side, "c1")
	if _, err := client.side.increment(t, written); err != nil {
		t.Fatal(err)
	}
	if !c.isCached(other) {
		t.Fatal("the copy is gone: nothing is shown")
	}
	c.wantVersion(reader, []keyspace.Key{written, other}, 1)
}
