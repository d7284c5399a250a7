package topology

import (
	"fmt"
	"hash/fnv"

	"ringside/internal/each"
	"ringside/ring"
)

// LedgerPrefix begins the names of the sets in which new owners list their copies in a hand-over of format 2.
const LedgerPrefix = "rs:copied:"

// Ledger returns the servers that get keys of database 0 in a hand-over of format 2, and the name of the set in which
// each of them lists its copies until the source is purged. The name holds a digest of which vnode goes where: without
// a catalog, a displaced topology may have had another hand-over of the same epoch.
func (t *Topology) Ledger(h Handover) (name string, servers []string) {
	plan := fnv.New64a()
	servers = t.poolTargets(h)
	for v := range ring.Vnodes {
		i, to := t.HandoverOf(uint16(v)), t.plainOwnerName(uint16(v))
		if i < 0 || t.Handovers[i] != h || to == "" {
			continue
		}
		_, _ = plan.Write(append([]byte{byte(v >> 8), byte(v)}, to...)) // a hash does not fail
		servers = each.AppendNew(servers, to)
	}
	return fmt.Sprintf("%s%d:%s:%x", LedgerPrefix, h.Since, h.From, plan.Sum64()), servers
}
