package tables

import (
	"strings"
	"testing"

	"ringside/shard/mover"
	"ringside/sidecar/topology"
)

// Guards T7: a failure takes back a first copy, and leaves a reference table what it is.
func TestTheStepsOfAReferenceTable(t *testing.T) {
	first := topology.Table{Kind: topology.HomeTable, Step: topology.TableReplicating}
	repair := topology.Table{Kind: topology.ReferenceTable, Step: topology.TableReplicating}
	for i, c := range []struct{ got, want topology.Table }{
		{following(first), topology.Table{Kind: topology.ReferenceTable}},
		{cancelled(first, "why"), topology.Table{Kind: topology.HomeTable, Step: topology.TableReleasing, Failure: "why"}},
		{following(cancelled(first, "why")), topology.Table{Kind: topology.HomeTable, Failure: "why"}},
		{cancelled(repair, "why"), topology.Table{Kind: topology.ReferenceTable, Failure: "why"}},
	} {
		if c.got != c.want {
			t.Errorf("%d: got %+v, want %+v", i, c.got, c.want)
		}
	}
}

func TestForeignKeysOfReferenceTables(t *testing.T) {
	fresh, err := topology.Found("id", []topology.Cache{{Name: "c1", Addr: "127.0.0.1:6379", Weight: 1, RunID: "r", Gen: 1}},
		[]topology.Shard{{Name: "s1", DSN: "a", Weight: 1}}, false)
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := topology.WithTables(fresh, []topology.Table{
		{Name: "s.country", Kind: topology.ReferenceTable},
		{Name: "s.orders", Kind: topology.ShardedTable, Column: "id"},
	})
	if err != nil {
		t.Fatal(err)
	}
	var links []mover.TableLink
	for _, pair := range []string{"city country", "store city", "store staff", "staff store", "prize orders"} {
		from, to, _ := strings.Cut(pair, " ")
		links = append(links, mover.TableLink{Name: "k", From: "s." + from, To: "s." + to})
	}
	for tables, want := range map[string]string{
		"s.city":                 "",
		"s.city s.store s.staff": "",
		"s.staff":                "name these tables too: s.store s.city",
		"s.prize":                "to the sharded table s.orders",
	} {
		got := referenceRefusal(cluster, links, strings.Fields(tables))
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", tables, got, want)
		}
	}
	for tables, want := range map[string]int{"s.city": 1, "s.store": 3, "s.city s.store s.staff": 0, "s.prize": 0} {
		if got := looseLinks(cluster, links, strings.Fields(tables)); len(got) != want {
			t.Errorf("sharding %s: got the notes %q, want %d", tables, got, want)
		}
	}
}
