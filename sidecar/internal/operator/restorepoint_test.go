package operator

import (
	"fmt"
	"strings"
	"testing"

	"ringside/sidecar/topology"
)

// A restore point is valid only if no rows have changed shards while it was made.
func TestARestorePointNeedsRowsAtRest(t *testing.T) {
	was, err := topology.Bootstrap(nil, []topology.Shard{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	withTable := func(step topology.TableStep) func(*topology.Content) {
		return func(c *topology.Content) {
			c.Tables = []topology.Table{{Name: "public.t", Kind: topology.ShardedTable, Column: "id", Step: step, Begun: 2}}
		}
	}
	for name, c := range map[string]struct {
		change func(*topology.Content)
		want   string
	}{
		"a flush":             {func(c *topology.Content) { c.Flush = topology.Same(2) }, "<nil>"},
		"a move has ended":    {func(c *topology.Content) { c.ShardMap = topology.Same(0) }, "changed meanwhile"},
		"a table is changing": {withTable(topology.TableCleaning), "public.t is being changed"},
		"a table has changed": {withTable(""), "changed meanwhile"},
	} {
		content := was.Content()
		content.Epoch++
		c.change(&content)
		now, err := topology.New(content)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := fmt.Sprint(checkRest(was, now, false)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %q", name, got, c.want)
		}
	}
}
