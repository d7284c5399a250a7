package topology

import (
	"bytes"
	"slices"
	"testing"
)

func foundIn(t *testing.T, format int, shards ...Shard) *Topology {
	caches := []Cache{
		{Name: "c1", Addr: "a:1", Weight: 1, RunID: "a", Gen: 1}, {Name: "c2", Addr: "z:1", Weight: 1, RunID: "z", Gen: 1},
	}
	return must(t)(FoundAs(Identity{Format: format, ID: "id"}, caches, shards, []Database{{Number: 1, Server: "c1"}}, false))
}

// Guards P2, and that builds of format 2 can read a topology with a changed address.
func TestAnotherAddressMovesNothing(t *testing.T) {
	record := SentinelRecord{Master: "m", Epoch: 5}
	for _, format := range []int{Format2, Format3} {
		was := foundIn(t, format)
		next := must(t)(SetAddr(was, "c1", "b:1", record))
		if c := next.Caches[0]; c.Addr != "b:1" || c.RunID != "a" || next.Changing() ||
			!slices.Equal(next.PlainTable(), was.PlainTable()) || next.DatabaseOf(1) != 0 {
			t.Errorf("format %d: %s", format, next.JSON())
		}
		if recorded := bytes.Contains(next.JSON(), []byte("sentinel")); recorded != (format == Format3) {
			t.Errorf("format %d: the Sentinels are recorded: %v", format, recorded)
		}
		if byHand := must(t)(SetAddr(next, "c1", "c:1", SentinelRecord{})); byHand.Caches[0].Sentinel != next.Caches[0].Sentinel {
			t.Errorf("format %d: a change by hand has replaced the record", format)
		}
		if _, err := SetAddr(was, "c1", "z:1", record); err == nil {
			t.Errorf("format %d: two servers have one address", format)
		}
	}
}

func TestAFailoverUnderSentinelIsNoOtherRing(t *testing.T) {
	unwatched := foundIn(t, Format3)
	watched := must(t)(SetAddr(unwatched, "c1", "a:1", SentinelRecord{Master: "m"}))
	failedOver := must(t)(SetAddr(watched, "c1", "b:1", SentinelRecord{Master: "m", Epoch: 1}))
	if failedOver.OtherRing(Marker{Ring: watched.RingDigest()}) || watched.OtherRing(Marker{Ring: unwatched.RingDigest()}) {
		t.Error("a sidecar without a saved topology would take the ring for lost")
	}
}

func TestAServerThatRefusesWritesServesPlainKeysAndNoRows(t *testing.T) {
	was := foundIn(t, Format3, Shard{Name: "s1", Weight: 1})
	next := must(t)(Readmit(was, map[string]Process{"c1": {RunID: "b", ReadOnly: true}}))
	if c := &next.Caches[0]; !c.Reachable() || c.RunID != "b" || slices.Contains(next.CacheTable(), 0) ||
		!slices.Equal(next.PlainTable(), was.PlainTable()) || len(next.Handovers) > 0 {
		t.Errorf("%+v", next.Caches)
	}
}
