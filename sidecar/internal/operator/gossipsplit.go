package operator

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/admin"
)

const (
	// joinPatience is how long a sidecar may use the cache servers outside of gossip: it connects before it joins, and
	// answers its last requests after it has left.
	joinPatience = 15 * time.Second
	// probingStill is the longest silence of a sidecar that runs. It probes each server several times a second.
	probingStill = 2 * time.Second
)

// sighting is the sidecars that a cache server has listed, and what follows from comparing them with gossip.
type sighting struct {
	onlookers []cache.Onlooker
	findings
}

// inspectGossip reports the sidecars that gossip does not reach. Every sidecar probes every cache server, so the first
// server that answers lists them all.
func (o *Overseer) inspectGossip() sighting {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	for _, c := range o.reporter.Topology.Current().Caches {
		if onlookers, err := o.caches.Servers.Onlookers(ctx, c.Name); err == nil {
			return sighting{onlookers, splitFindings(onlookers, o.reporter.Peers.Members(), time.Now())}
		}
	}
	return sighting{}
}

// splitFindings reports the sidecars that a cache server sees and gossip does not. That is a problem if gossip has lost
// them. Otherwise it may be meant, and is a warning: the catalog and the markers keep such a cluster correct. Pure.
func splitFindings(onlookers []cache.Onlooker, members []membership.Member, now time.Time) (f findings) {
	starting := func(m membership.Member) bool { return m.Self && now.Sub(m.Meta.Started) < joinPatience }
	if slices.ContainsFunc(members, starting) {
		return f
	}
	for _, m := range members {
		probes := func(o cache.Onlooker) bool { return isProcessOf(m, o) && o.Idle <= probingStill }
		if m.State == membership.Dead && slices.ContainsFunc(onlookers, probes) {
			f.add(admin.Problem{
				Kind: admin.SidecarSilent, Subject: m.Name, What: doesNotAnswer(m.Name),
				Detail: "gossip has given it up, though it uses the cache servers; its votes and problems are not counted here",
				Cure:   "check the network to and from " + m.Addr + " for TCP and UDP, and compare gossip.keys",
			})
		}
	}
	var processes, hosts []string
	for _, o := range onlookers {
		known := func(m membership.Member) bool {
			leftLongAgo := m.State == membership.Left && now.Sub(m.Since) >= joinPatience
			return !leftLongAgo && isProcessOf(m, o)
		}
		if !o.Uses || o.OldOnly || o.Age < joinPatience || o.Idle > probingStill || slices.ContainsFunc(members, known) {
			continue
		}
		host, _, err := net.SplitHostPort(o.Addr)
		if err != nil {
			host = o.Addr
		}
		processes, hosts = append(processes, o.Process), append(hosts, host)
	}
	slices.Sort(processes)
	slices.Sort(hosts)
	if n := len(slices.Compact(processes)); n > 0 {
		f.warn(admin.Problem{
			Kind: admin.GossipSplit, What: fmt.Sprintf("gossip does not reach %d of the sidecars", n),
			Detail: "they use the cache servers from " + admin.FewNames(slices.Compact(hosts)) +
				", and their votes, problems and load are not counted here",
			Cure: "compare gossip.join, gossip.cluster, gossip.keys and gossip.encryption in all files, " +
				"and open the gossip port for TCP and UDP",
		})
	}
	return f
}

// isProcessOf relies on a boot id being the beginning of the process's id.
func isProcessOf(m membership.Member, o cache.Onlooker) bool {
	return m.Meta.Boot != "" && strings.HasPrefix(o.Process, m.Meta.Boot)
}
