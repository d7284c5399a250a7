package unique

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/sidecar/topology"
)

func TestMarksAreRaisedAheadOnlyWhileIDsAreGiven(t *testing.T) {
	scope := &Scope{cluster: New(nil), Shards: []string{"s1", "s2"}, Topology: &topology.Topology{
		Shards: []topology.Shard{{Name: "s1"}, {Name: "s2"}},
	}}
	column, now := Column{`"public"."t"`, "id"}, time.Now()
	var m marks
	for i, step := range []struct {
		id    int64
		table uint32
		drawn []Drawn
		after time.Duration
		want  string
	}{
		{id: 10, want: "s1 10, s2 10"},
		{id: 9},
		{id: 11, want: "s1 12, s2 12"},
		{id: 12},
		{id: 13, want: "s1 15, s2 15"},
		{id: 20, drawn: []Drawn{{column, 20, 15}}},
		{id: 21, drawn: []Drawn{{column, 15, 15}}, want: "s1 21, s2 21"},
		{id: 22, drawn: []Drawn{{column, 22, 25}}, want: "s1 25, s2 25"},
		{id: 30, after: 2 * marginLife, want: "s1 30, s2 30"},
		{id: 5, table: 1, after: 2 * marginLife, want: "s1 5, s2 5"},
	} {
		now = now.Add(step.after)
		rows := batch{IDs: batchIDs{column.Table, step.table, map[string]*int64{"id": &step.id}}}
		var raised []string
		for _, g := range m.gifts(scope, []batch{rows}, step.drawn, now) {
			var r request
			if err := json.Unmarshal(g.Request, &r); err != nil {
				t.Fatal(err)
			}
			raised, g.mark.on[g.Shard] = append(raised, fmt.Sprint(g.Shard, " ", r.Ahead)), r.Ahead
		}
		if got := strings.Join(raised, ", "); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}
