package operator

import (
	"fmt"
	"slices"
	"time"

	"ringside/membership"
	"ringside/sidecar/admin"
)

// This file says what the sidecars that gossip has given up mean for the status. It is pure.

// newlyDead is how long a dead sidecar still counts as silent. The inspections that find it on the servers may be that
// old, and without this the status would say in between that all is well.
const newlyDead = inspectEvery + statusWithin

// noteDead completes v.silent and sets v.lost. Sidecars that have left in order do not count.
func (v *clusterView) noteDead(members []membership.Member, now time.Time) {
	v.silent = slices.Clone(v.silent) // callers share it
	var lost []string
	peers := 0
	for _, m := range members {
		if m.Self || m.State == membership.Left {
			continue
		}
		peers++
		silent, dead := slices.Contains(v.silent, m.Name), m.State == membership.Dead
		if silent || dead {
			lost = append(lost, m.Name)
		}
		if dead && !silent && now.Sub(m.Since) < newlyDead {
			v.silent = append(v.silent, m.Name)
		}
	}
	if 2*len(lost) > peers {
		v.lost = lost
	}
}

// blameOwnNetwork keeps a sidecar that is cut off from advising the restart or removal of servers that may be well.
func (v clusterView) blameOwnNetwork(problems []admin.Problem) {
	if len(v.lost) == 0 {
		return
	}
	for i, p := range problems {
		switch p.Kind {
		case admin.ShardDown, admin.CacheDown, admin.CatalogDown:
			problems[i].Cure = fmt.Sprintf("sidecar %s seems cut off, since it has lost %s too: check its network first. "+
				"Otherwise %s", v.self, counted("sidecar", v.lost), p.Cure)
		}
	}
}
