package admin

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/enrolment"
	"ringside/sidecar/topology"
)

func TestPageShowsCachedTables(t *testing.T) {
	must := func(top *topology.Topology, err error) *topology.Topology {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	top := must(topology.Found("id", nil, []topology.Shard{{Name: "s1", DSN: "d", Weight: 1}}, false))
	top = must(topology.CacheTables(top, 0, "a.<b>", "a.busy"))
	top = must(topology.CacheTables(top, 5*time.Millisecond, "a.hot"))
	top = must(topology.PauseTables(top, time.Unix(0, 0), func(int) time.Duration { return 5 * time.Minute }, "a.busy"))
	content := top.Content()
	content.Results.Enrol("a.keyed").SetKeying(enrolment.Keying{Columns: "x,y", Only: true})
	top = must(topology.New(content))
	body, _ := pageOfServer(t, newSetup(t, top), "/ring")
	contains(t, body, "a.&lt;b&gt;</code></th><td>cached</td>", `a.hot</code></th><td>near <span class="dim">with a lease of 5ms`,
		`a.keyed</code></th><td>cached <span class="dim">keyed by x, y; other reads are not cached`,
		`a.busy</code></th><td>paused <span class="dim">until 00:05 UTC`)
	if strings.Index(body, "a.busy") > strings.Index(body, "a.&lt;b&gt;") {
		t.Error("a paused table comes after one that is simply cached")
	}
}
