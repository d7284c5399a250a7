package rows

import (
	"slices"
	"time"

	"ringside/internal/nearcache"
	"ringside/internal/tabletoken"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// A sidecar may serve a near copy for one lease after its entry is deleted (nearcache.Lease). So a write is
// acknowledged one lease after its last deletion. The writer holds no session and no lock meanwhile.

// nearWait returns how long the writer of keys waits. by is the topology of the last view that it has acted by. Of that
// and the current one the later counts: a longer wait comes before any reader relies on it, and a shorter one after
// they have stopped to (topology.Near).
func nearWait(by, current *topology.Topology, keys []keyspace.Key) (wait time.Duration) {
	if current.Epoch > by.Epoch {
		by = current
	}
	for i := range keys {
		if tabletoken.Is(keys[i].Keyspace) {
			id, _ := tabletoken.Parse(keys[i].Text)
			wait = max(wait, by.Token(id).NearWrites)
		}
	}
	for _, record := range by.Near() {
		// A key that stands in for one of an unknown keyspace may have no name.
		names := func(k keyspace.Key) bool { return k.Keyspace.Name == record.Keyspace || k.Keyspace.Name == "" }
		if record.Kind() == nearcache.Rows && record.Writes > wait && slices.ContainsFunc(keys, names) {
			wait = record.Writes
		}
	}
	return wait
}

// acknowledgeAfter returns when a write may be acknowledged whose last deletion has ended now; the zero time: at once.
func (s *Service) acknowledgeAfter(wait time.Duration) time.Time {
	if wait == 0 || s.cfg.NearNoWait != nil && s.cfg.NearNoWait() {
		return time.Time{}
	}
	return time.Now().Add(wait)
}
