package operator

import (
	"fmt"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/cacheload"
	"ringside/sidecar/topology"
)

// A server's probes take 250 ms, and ten times those of another server if one answers; only a warning from 50 ms.
const cacheSlow admin.ProblemKind = "cache_slow"

// CacheUsage returns the memory, the keys and the load of each cache server, for the ring page and /figures.
func (r *Reporter) CacheUsage() []admin.CacheUsage {
	t := r.Topology.Current()
	if t == nil {
		return nil
	}
	var all []admin.CacheUsage
	conditions, loads := r.Health.Conditions(), r.Load.Loads(time.Now())
	for _, c := range t.Caches {
		load, probed := loads[c.Name]
		if !probed {
			continue
		}
		usage := admin.CacheUsage{Name: c.Name}
		if now := conditions[c.Name]; now.Silence < silenceLimit {
			usage = admin.CacheUsage{
				Name: c.Name, UsedBytes: now.Usage.Used, MaxBytes: now.Usage.Max, Policy: now.Usage.Policy,
				Keys: now.Usage.Keys, Evicted: now.Usage.Evicted, EvictedLately: now.EvictedLately,
			}
		}
		usage.Load.Requests = load.Requests
		usage.Load.Errors = load.Errors
		usage.Load.Hits = load.Hits
		usage.Load.Misses = load.Misses
		usage.Load.LatencyMS = cacheload.Unknown
		if load.Latency != cacheload.Unknown {
			usage.Load.LatencyMS = float64(load.Latency) / float64(time.Millisecond)
		}
		all = append(all, usage)
	}
	return all
}

// slowFindings reports the servers that are in use and answer, but slowly. servers are in the order of t.
func slowFindings(t *topology.Topology, servers []admin.ServerProgress, loads map[string]cacheload.Load) (f findings) {
	for i, s := range servers {
		c, load := &t.Caches[i], loads[s.Name]
		if load.Pace == cacheload.Normal || !s.Well || !t.InUse(c) {
			continue
		}
		detail := fmt.Sprintf("a probe takes %v", load.Latency.Round(time.Millisecond))
		if load.Baseline != cacheload.Unknown {
			detail += fmt.Sprintf(", and %v on the fastest server", load.Baseline.Round(10*time.Microsecond))
		}
		p := cacheProblem(cacheSlow, c.Name, "is slow", detail,
			"check its SLOWLOG, its processor and the network to "+c.Addr+"; `ringside top` names hot keys and tags")
		if load.Pace == cacheload.Slow {
			f.add(p)
		} else {
			f.warn(p)
		}
	}
	return f
}
