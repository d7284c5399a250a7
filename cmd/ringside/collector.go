package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// headroom is how much garbage may gather between two collections, however little is live. At Go's own setting a
// sidecar that keeps little would collect after each large reply, which costs as much as the reply.
const headroom = 8 << 20

// mostGarbage is how much may gather beside a large live heap. At Go's own setting, statements that use the default
// postgres.max_memory would take the sidecar past 512 MiB.
const mostGarbage = 128 << 20

// collectAt returns by how many percent a live heap may grow before it is collected. Go keeps the heap above 4 MiB for
// each hundred percent, which the upper bound is for.
func collectAt(live uint64) int {
	if live > mostGarbage {
		return int(max(100*mostGarbage/live, 50)) // the floor bounds the collector's work
	}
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
