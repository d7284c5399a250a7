package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// headroom is how much garbage may gather between two collections, however little is live. At Go's own setting a
// sidecar that keeps little would collect after each large reply, which costs as much as the reply.
const headroom = 8 << 20

// collectAt returns by how many percent a live heap may grow before it is collected. Go keeps the heap above 4 MiB for
// each hundred percent, which the upper bound is for.
func collectAt(live uint64) int {
	return int(min(max(100*headroom/max(live, 1), 100), 400))
}

// tuneCollector sets the collector's percentage now, and again after each collection.
func tuneCollector() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(collectAt(live[0].Value.Uint64()))
	// An object with a pointer shares its memory with no other, so the next collection frees it.
	runtime.AddCleanup(new(*int), func(struct{}) { tuneCollector() }, struct{}{})
}
