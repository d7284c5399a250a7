package reconcile

import (
	"strings"
	"testing"

	"ringside/membership"
	"ringside/sidecar/topology"
)

// Guards P11 and P9: what a sidecar does that finds both of its servers failing.
func TestWhenRowsDoWithoutAllServers(t *testing.T) {
	caches := []topology.Cache{
		{Name: "disposable", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1},
		{Name: "keep", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1, PlainKeys: topology.Keep},
	}
	shards := []topology.Shard{{Name: "s1", Weight: 1}}
	ok := func(top *topology.Topology, err error) *topology.Topology {
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	withRows := ok(topology.Found("id", caches, shards, false))
	var full record
	dead := Status{against: true}
	for name, c := range map[string]struct {
		top      *topology.Topology
		status   Status
		revision uint8 // of a peer
		want     string
	}{
		"dead":               {withRows, dead, 1, "disposable keep"},
		"stalled":            {withRows, Status{against: true, alive: true}, 1, ""},
		"stalled for long":   {withRows, Status{against: true, alive: true, lasting: true}, 1, "disposable keep"},
		"full for long":      {withRows, full.status(replayProbes(&full, "w"+strings.Repeat("o", 50), true)), 1, ""},
		"readmitted by peer": {withRows, Status{against: true, tookDown: true}, 1, ""},
		"beside older build": {withRows, dead, 0, "keep"},
		"no rows":            {ok(topology.Found("id", caches, nil, false)), dead, 1, ""},
		"format 1":           {ok(topology.Bootstrap(caches, shards)), dead, 1, ""},
	} {
		statuses := map[string]Status{"disposable": c.status, "keep": c.status}
		tally := countVotes([]membership.Member{{State: membership.Alive, Meta: membership.Meta{Revision: c.revision}}}, t0, 1)
		votes := ownVotes(c.top, statuses)
		if got := strings.Join(toBypass(c.top, &tally, statuses, votes), " "); got != c.want || got == "" && len(votes) > 0 {
			t.Errorf("%s: votes against %q, and bypasses %q, want %q", name, votes, got, c.want)
		}
	}
}
