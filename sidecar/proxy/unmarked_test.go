package proxy

import (
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// Guards H2. The hand-over has switched before the first connection to its source, which has evicted its marker since.
func TestAHandshakeWaitsForTheMarkerOfASource(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	m.directIn("c1", 1).want("SET k old", replyOK)
	m.directIn("c2", 1).want("SET k new", replyOK)
	m.follow(m.holder.Current().MoveDatabase(1, "c2"))

	w := m.in(1)
	w.send("GET k")
	rig.Await(t, "the marker is asked for again and again", func() bool {
		_, calls, _ := strings.Cut(m.serverOf("c1").do("INFO commandstats"), "cmdstat_get:calls=")
		return strings.Index(calls, ",") > 1 // ten times or more
	})
	m.step(topology.Handed)
	if got := w.reply(); got != bulk("new") {
		t.Errorf("GET k: %q", got)
	}
}
