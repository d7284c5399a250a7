package tables

import (
	"fmt"
	"strings"
	"testing"

	"ringside/sidecar/topology"
)

// A table changes its kind only when its rows are in place, and through TableSwitching if another shard gets any.
func TestTheStepsOfAChange(t *testing.T) {
	trace := func(table topology.Table) string {
		var seen []string
		for ; table.Step != ""; table = following(table) {
			seen = append(seen, fmt.Sprintf("%s/%s", table.Kind, table.Step))
		}
		return strings.Join(append(seen, fmt.Sprintf("%s(%s)", table.Kind, table.Column)), " ")
	}
	home := topology.Table{Kind: topology.HomeTable, Column: "id", Step: topology.TablePreparing}
	sharded := topology.Table{Kind: topology.ShardedTable, Column: "id", Step: topology.TablePreparing}
	detaching := topology.Table{Kind: topology.ShardedTable, Column: "id", Step: topology.TableDetaching}
	for _, c := range []struct {
		from topology.Table
		want string
	}{
		{prepared(home, false, true), "sharded(id)"},
		{prepared(sharded, false, false), "sharded(id)"},
		{prepared(home, false, false), "sharded/switching sharded/cleaning sharded(id)"},
		{prepared(home, true, false), "home/copying home/committing sharded/switching sharded/cleaning sharded(id)"},
		{cancelled(home, ""), "home/cancelling home()"},
		{cancelled(sharded, ""), "sharded/cancelling sharded(id)"},
		{detaching, "sharded/detaching home()"},
	} {
		if got := trace(c.from); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
