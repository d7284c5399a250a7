package topology

import (
	"runtime"
	"testing"
)

func liveHeap() int {
	var stats runtime.MemStats
	for range 2 { // a sync.Pool is emptied in two steps
		runtime.GC()
	}
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// Promise P6. The topologies are decoded, as in each sidecar that did not make the change itself.
func TestTheKeptTopologiesAreSmall(t *testing.T) {
	const mostEach = 1400 << 10
	before := liveHeap()
	var held Holder
	held.Publish(fleetOf(t, 3))
	publish := func(next *Topology) { held.Publish(must(t)(Decode(next.Encode(), held.Current()))) }
	for weight := range keptTopologies {
		publish(must(t)(WeighCache(held.Current(), "c1", 2+uint32(weight))))
		publish(finished(t, held.Current()))
	}
	if each := (liveHeap() - before) / keptTopologies; each > mostEach {
		t.Errorf("a topology takes %d KiB, want at most %d", each>>10, mostEach>>10)
	}
	runtime.KeepAlive(&held)
}
