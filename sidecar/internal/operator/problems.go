package operator

import (
	"fmt"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// problems lists what needs an operator's attention, each with its remedy if there is one.
func (r *Reporter) problems(t *topology.Topology, p admin.Progress) []string {
	statuses := r.Health.Statuses()
	all := ringProblems(t, p, statuses)
	if r.Catalog == nil {
		all = append(all, divergenceProblems(t, statuses, feed.Scope(r.Config))...)
	} else if err := r.Catalog.Problem(); err != nil {
		all = append(all, err.Error())
	}
	for _, pool := range r.Fleet.Pools() {
		all = append(all, poolProblems(pool)...)
	}
	for _, problem := range r.Fleet.Problems() {
		all = append(all, problem.Error())
	}
	all = append(all, r.Follower.Problems()...)
	for _, x := range r.Gossip.Refused() {
		all = append(all, fmt.Sprintf("sidecar %s at %s is not let in: %s", x.Name, x.Addr, x.Reason))
	}
	all = append(all, r.Tables.Problems()...)
	if others := r.KeyspacesDiffer(); len(others) > 0 {
		all = append(all, keyspacesProblem(r.Config.Name, others))
	}
	if r.MoreProblems != nil {
		all = append(all, r.MoreProblems()...)
	}
	return all
}

// poolProblems reports what keeps this sidecar from using a shard in full.
func poolProblems(p origin.PoolStats) []string {
	var all []string
	down := !p.DownSince.IsZero()
	if down {
		all = append(all, fmt.Sprintf("shard %s is down: %s", p.Name, p.LastError))
	}
	if p.SetupError != "" && (!down || p.SetupError != p.LastError) {
		all = append(all, fmt.Sprintf("the set-up of shard %s fails: %s", p.Name, p.SetupError))
	}
	if p.Warning != "" {
		all = append(all, fmt.Sprintf("shard %s: %s", p.Name, p.Warning))
	}
	return all
}

// keyspacesProblem reports the sidecars whose keyspaces differ from those of self. It names the first few.
func keyspacesProblem(self string, others []string) string {
	const shown = 10
	names := strings.Join(others[:min(len(others), shown)], ", ")
	if len(others) > shown {
		names += fmt.Sprintf(" and %d more", len(others)-shown)
	}
	return fmt.Sprintf("the keyspaces of %s differ from those of %s, so one key may name different things: give all "+
		"sidecars the same name, pattern, table, value and shard_by, and reload or restart them", names, self)
}

// divergenceProblems reports, in a cluster without a catalog, that this sidecar's topology differs from the one that
// the cache servers know.
func divergenceProblems(t *topology.Topology, statuses map[string]reconcile.Status, scope string) []string {
	const remedy = "gossip.join must lead to the cluster's other sidecars, and another cluster needs servers of its own"
	switch latest := topology.Latest(reconcile.MarkersOf(t, statuses), t.ID()); {
	case reconcile.AwaitsRing(t, statuses, scope):
		return []string{"the cache servers are used by another ring than that of this sidecar's file: " + remedy}
	case latest.Epoch > t.Epoch:
		return []string{fmt.Sprintf("the cache servers are at epoch %d, and this sidecar still at %d, so plain keys "+
			"give errors: %s", latest.Epoch, t.Epoch, remedy)}
	case t.RingLost():
		return []string{reconcile.RingLost}
	}
	return nil
}

// ringProblems reports the problems of the cache servers and their hand-overs.
func ringProblems(t *topology.Topology, p admin.Progress, statuses map[string]reconcile.Status) []string {
	var all []string
	if t.Undecided() {
		all = append(all, "this sidecar does not know its cluster yet: it can use no cache server, and no peer has told it")
	} else if len(t.Caches) == 0 {
		all = append(all, "the cluster has no cache server, so plain keys give errors: run `ringside cache add`")
	}
	for i, server := range p.Servers {
		c := &t.Caches[i]
		if server.Fault != "" && (c.State != topology.Draining || t.InUse(c)) {
			text := fmt.Sprintf("cache server %s fails: %s", c.Name, server.Fault)
			if t.InUse(c) && t.KeepsPlainKeys(c) {
				text += fmt.Sprintf(". Its plain keys stay with it until it is back; if it is gone for good, "+
					"`ringside cache remove %s --lose-keys` gives them up", c.Name)
			}
			all = append(all, text)
		} else if server.Well && t.InUse(c) && statuses[c.Name].RunID != c.RunID {
			all = append(all, fmt.Sprintf("cache server %s answers as a process that is not taken in yet: its plain keys "+
				"give errors meanwhile. If that lasts, the log says why", c.Name))
		} else if server.Lacks != "" {
			all = append(all, fmt.Sprintf("cache server %s: %s", c.Name, server.Lacks))
		}
		if c.Strays.Count > 0 {
			all = append(all, fmt.Sprintf("cache server %s holds %d keys that it does not own (%s): clients cannot read them. "+
				"`ringside cache adopt` carries them to their owners", c.Name, c.Strays.Count, c.Strays.Names))
		}
	}
	if t.Unadopted() {
		all = append(all, "the ring cannot change until `ringside cache adopt` has run to its end")
	}
	for _, h := range p.Handovers {
		if h.Stopped {
			all = append(all, fmt.Sprintf(
				"the hand-over from %s is stopped: %s. Mend that, or run %s", h.From, h.Fault, p.WayOut(h)))
		}
	}
	return all
}

// strayCollector exports the numbers of stray keys that the topology records.
type strayCollector struct {
	topology *topology.Holder
	desc     *prometheus.Desc
}

// NewStrayCollector returns the metric ringside_cache_stray_keys.
func NewStrayCollector(h *topology.Holder) prometheus.Collector {
	return &strayCollector{h, prometheus.NewDesc("ringside_cache_stray_keys",
		"Keys on a cache server that does not own them, as last counted: at the first start, by a hand-over or by an adoption.",
		[]string{"server"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *strayCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c *strayCollector) Collect(out chan<- prometheus.Metric) {
	if t := c.topology.Current(); t != nil {
		for _, s := range t.Caches {
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(s.Strays.Count), s.Name)
		}
	}
}
