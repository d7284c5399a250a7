package tables

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/sidecar/topology"
)

// definitions has a table for each word. A name that ends in * has the guard, and one that ends in + the triggers of a
// reference table.
func definitions(tables string) *pgcatalog.Definitions {
	var db pgcatalog.Definitions
	for i, word := range strings.Fields(tables) {
		db.Tables = append(db.Tables, &pgcatalog.Table{
			OID: uint32(i + 1), Schema: "public", Name: strings.TrimRight(word, "*+"), Kind: "r",
			HasGuard: strings.HasSuffix(word, "*"), HasReferenceGuard: strings.HasSuffix(word, "+"),
		})
	}
	return db.Index()
}

// Invariant T8.
func TestWhichRecordsFollowAMigration(t *testing.T) {
	const old = "public.a"
	sharded := topology.Table{Name: old, Kind: topology.ShardedTable, Column: "id"}
	reference := topology.Table{Name: old, Kind: topology.ReferenceTable}
	changing := topology.Table{Name: old, Kind: topology.ShardedTable, Column: "id", Step: topology.TablePreparing}
	for _, c := range []struct {
		name        string
		records     []topology.Table
		home, other string
		served      bool // a keyspace names table a
		want        string
	}{
		{"dropped", []topology.Table{sharded}, "", "", false, "a:home::true"},
		{"dropped on one shard", []topology.Table{sharded}, "", "a*", false, ""},
		{"dropped under a keyspace", []topology.Table{sharded}, "", "", true, ""},
		{"dropped during a change", []topology.Table{changing}, "", "", false, ""},
		{"replaced", []topology.Table{sharded}, "a b*", "a b*", false, "b:sharded::false"},
		{"renamed", []topology.Table{sharded}, "b*", "b*", false, "a:home::true b:sharded::false"},
		{"renamed on one shard", []topology.Table{sharded}, "b*", "a* b", false, ""},
		{"renamed to a former name", []topology.Table{sharded, {Name: "public.b", Kind: topology.HomeTable, Gone: true}},
			"b*", "b*", false, "a:home::true b:sharded::false"},
		{"renamed to a home table's name", []topology.Table{sharded, {Name: "public.b", Kind: topology.HomeTable}},
			"b*", "b*", false, "a:home::true"},
		{"a reference table dropped", []topology.Table{reference}, "", "", false, "a:home:releasing:false"},
		{"a reference table renamed", []topology.Table{reference}, "b+", "b+", false,
			"a:home:releasing:false b:reference::false"},
	} {
		shards := []topology.Shard{
			{Name: "s1", DSN: "host=a", Weight: 1, MaxConnections: 8}, {Name: "s2", DSN: "host=b", Weight: 1, MaxConnections: 8},
		}
		caches := []topology.Cache{{Name: "c1", Addr: "c:1", Weight: 1, Gen: 1, PlainKeys: topology.Keep}}
		top, err := topology.FoundWith(topology.NewID(), caches, shards, nil, false)
		if err == nil {
			top, err = topology.SetTables(top, c.records...)
		}
		if err != nil {
			t.Fatal(err)
		}
		found := []*pgcatalog.Definitions{definitions(c.home), definitions(c.other)}
		served := func(name string) bool { return c.served && name == old }
		var got []string
		for _, r := range append(ended(top, found, []string{old}, served), arrived(top, found, served)...) {
			got = append(got, fmt.Sprintf("%s:%s:%s:%v", strings.TrimPrefix(r.Name, "public."), r.Kind, r.Step, r.Gone))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
