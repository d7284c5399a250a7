package keys

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// P9: a change that is taken back leaves the ring as it was, and every key with its last value where it was.
func TestCancelPutsEverythingBack(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		change string
		at     step
		// late is the only source that the trap stops; the other two switch. Empty: the trap stops all.
		late    string
		catalog bool
	}{
		{change: "add c4", at: copying},
		{change: "add c4", at: beforeHold, late: "c1", catalog: true},
		{change: "drain c1", at: copying, catalog: true},
		{change: "drain c1", at: switched},
		{change: "weight c3 3", at: beforeHold, late: "c1"},
		{change: "weight c1 0", at: held},
	} {
		name := tc.change + " " + tc.at.name
		if tc.late != "" {
			name = tc.change + " when some sources have switched"
		}
		t.Run(name, func(t *testing.T) {
			rig.SoakIf(t, name != "drain c1 after the switch")
			t.Parallel()
			c := startCluster(t, layout{servers: 3, spares: 1, sidecars: 2, catalog: tc.catalog})
			data := fill(t, c.asked.Client, manyKeys, 0)
			before := c.placement()
			load := c.startLoad()
			args := strings.Fields("cache " + tc.change + " --wait")
			if args[1] == "add" {
				args = append(args, c.server("c4").relay.Addr())
			}
			var trapped []*server
			if tc.late != "" {
				trapped = append(trapped, c.server(tc.late))
			}
			trap := c.trapAt(tc.at, trapped...)

			change := c.asked.Begin(args...)
			trap.await()
			if tc.late != "" {
				rig.Await(t, "c2 has switched", func() bool { return c.changesAt(c.asked).hasSwitched("c2") })
			}
			if tc.at.name != held.name {
				load.awaitRound()
			}
			epoch := c.changesAt(c.asked).Epoch
			cancel := c.asked.Begin("cache", "cancel", "--wait")
			rig.Await(t, "the cancel is committed", func() bool { return c.changesAt(c.asked).Epoch > epoch })
			trap.release()
			cancel().Succeeds("the change is taken back")
			change().Fails("taken back")

			load.finish()
			c.wantRing("c1 active 1, c2 active 1, c3 active 1")
			c.wantReadable(data)
			c.wantTidy()
			after := c.placement()
			maps.DeleteFunc(after, func(key string, _ []string) bool { return data[key] == "" })
			if !maps.EqualFunc(before, after, slices.Equal) {
				t.Error("the keys are not where they were")
			}
			c.asked.Run("status").Succeeds("all is well")
			c.asked.Run("cache", "cancel").Fails("no change")
		})
	}
}
