package reconcile

import (
	"maps"
	"sync"
	"sync/atomic"

	"ringside/membership"
	"ringside/sidecar/topology"
)

// Depositions holds the cache servers whose Sentinels have chosen another primary, while the topology still names the
// former one. Sidecars refuse their plain keys. Otherwise:
//
//  1. Sentinel promotes a replica. The catalog is unreachable, so the topology cannot follow.
//  2. The former primary acknowledges writes for some more seconds.
//  3. Sentinel makes it a replica, and the resync deletes them.
//
// Only a few sidecars watch the Sentinels, so the others take their word from gossip. Set the exported fields before
// use. Safe for concurrent use.
type Depositions struct {
	Members func() []membership.Member
	// OnChange is called when Deposed answers otherwise. It must not block.
	OnChange func()

	refreshing sync.Mutex
	remarks    atomic.Pointer[map[string]bool]
}

// Deposed reports whether Sentinels have replaced the process that c names. It does not block.
func (d *Depositions) Deposed(c *topology.Cache) bool {
	remarks := d.remarks.Load()
	return remarks != nil && (*remarks)[deposedRemark(c.Name, c.Gen)]
}

// refresh collects the remarks of this sidecar and of its live peers.
func (d *Depositions) refresh(own *Health) {
	d.refreshing.Lock()
	defer d.refreshing.Unlock()
	said := ownRemarks(own.Statuses()) // a sidecar that is shutting down gossips none
	for _, m := range d.Members() {
		if m.State == membership.Alive {
			said = append(said, m.Votes...)
		}
	}
	now := map[string]bool{}
	for _, remark := range said {
		if isDeposedRemark(remark) {
			now[remark] = true
		}
	}
	var before map[string]bool
	if earlier := d.remarks.Swap(&now); earlier != nil {
		before = *earlier
	}
	if !maps.Equal(before, now) {
		d.OnChange()
	}
}
