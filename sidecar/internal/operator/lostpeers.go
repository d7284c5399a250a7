package operator

import (
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/membership"
	"ringside/sidecar/admin"
)

// This file says what the sidecars that gossip has given up mean for the status. It is pure.

// newlyDead is how long a dead sidecar still counts as silent. The inspections that find it on the servers may be that
// old, and without this the status would say in between that all is well.
const newlyDead = inspectEvery + statusWithin

// noteDead completes v.silent, moves those that have ended from there to v.ended, and sets v.lost. Sidecars that have
// left in order do not count. onlookers are the sidecars that a cache server lists.
func (v *clusterView) noteDead(members []membership.Member, onlookers []cache.Onlooker, now time.Time) {
	unanswered := v.silent // callers share it
	v.silent = nil
	hasEnded := endedBy(members, onlookers)
	var lost []string
	peers := 0
	for _, m := range members {
		if m.Self || m.State == membership.Left {
			continue
		}
		peers++
		dead := m.State == membership.Dead
		silent := slices.Contains(unanswered, m.Name) || dead && now.Sub(m.Since) < newlyDead
		if silent || dead {
			lost = append(lost, m.Name)
		}
		switch {
		case silent && hasEnded(m):
			v.ended = append(v.ended, m.Name)
		case silent:
			v.silent = append(v.silent, m.Name)
		}
	}
	if 2*len(lost) > peers {
		v.lost = lost
	}
}

// endedBy returns a function that reports whether a sidecar's process has ended. Gossip takes a minute or more to find
// that out. But the kernel closes the connections of a process that ends, and not those of one that is frozen or cut
// off. A list that lacks even this sidecar shows nothing: no server has answered, or it does not name connections.
func endedBy(members []membership.Member, onlookers []cache.Onlooker) func(membership.Member) bool {
	listed := func(m membership.Member) bool {
		return slices.ContainsFunc(onlookers, func(o cache.Onlooker) bool { return isProcessOf(m, o) })
	}
	complete := slices.ContainsFunc(members, func(m membership.Member) bool { return m.Self && listed(m) })
	return func(m membership.Member) bool { return complete && !listed(m) }
}

// endedWarnings returns a warning for each of v.ended. That is no problem: the others serve, and the pod may be gone.
func (v clusterView) endedWarnings() []admin.Problem {
	return each.Map(v.ended, func(name string) admin.Problem {
		return admin.Problem{
			Kind: admin.SidecarSilent, Subject: name, What: "sidecar " + name + " seems to have ended without leaving",
			Detail: "it neither answers nor uses the cache servers, and gossip will soon drop it",
			Cure:   "start it again, unless it was stopped on purpose; its log or its pod's events say why it ended",
		}
	})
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
