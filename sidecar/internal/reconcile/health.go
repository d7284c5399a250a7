package reconcile

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/redisinfo"
	"ringside/internal/resultcache"
	"ringside/internal/wait"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Health holds the results of this sidecar's probes. The Prober writes them. Safe for concurrent use.
type Health struct {
	mu        sync.Mutex    // guards the following, and the records themselves
	downAfter time.Duration // how long a server may be silent
	records   map[string]*record
}

// NewHealth returns a Health without records.
func NewHealth(downAfter time.Duration) *Health {
	return &Health{downAfter: downAfter, records: map[string]*record{}}
}

// DownAfter returns how long a cache server may be silent. One probe gets half of that time, which has to cover a
// connect timeout that the operator has raised.
func DownAfter(l config.Limits) time.Duration {
	if l.ConnectTimeout > config.Default().Limits.ConnectTimeout {
		return max(l.CacheDownAfter, minFailures*l.ConnectTimeout)
	}
	return l.CacheDownAfter
}

// SetDownAfter changes how long a server may be silent.
func (h *Health) SetDownAfter(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.downAfter = d
	for _, r := range h.records {
		r.downAfter = d
	}
}

// DownAfter returns how long a server may be silent.
func (h *Health) DownAfter() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.downAfter
}

// OnIncarnation takes the run_id that another connection of this sidecar has found at a server's address. If the probes
// see a different one, the address now leads to another process, and the next probe reconnects.
func (h *Health) OnIncarnation(server, runID string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.records[server]; r != nil && r.runID != runID {
		r.redial = true
	}
}

// Probed reports whether every cache server of t has a probe result.
func (h *Health) Probed(t *topology.Topology) bool {
	statuses := h.Statuses()
	return !slices.ContainsFunc(t.Caches, func(c topology.Cache) bool {
		return statuses[c.Name].HealthyFor == 0 && statuses[c.Name].Fault == ""
	})
}

// Statuses returns the current status of each probed server, by name.
func (h *Health) Statuses() map[string]Status {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make(map[string]Status, len(h.records))
	for name, r := range h.records {
		out[name] = r.status(now)
	}
	return out
}

// statusOf is Statuses for one server.
func (h *Health) statusOf(server string) Status {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.records[server]; r != nil {
		return r.status(time.Now())
	}
	return Status{}
}

func (h *Health) setSentinels(server string, report SentinelReport) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.records[server]; r != nil {
		r.sentinels = report
	}
}

// setDeposed sets record.deposedGen, and reports whether that has changed.
func (h *Health) setDeposed(server string, gen uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.records[server]
	if r == nil || r.deposedGen == gen {
		return false
	}
	r.deposedGen = gen
	return true
}

// Confirms reports whether a cache server answers as the process that t names, and none has heard of a later topology.
func (h *Health) Confirms(t *topology.Topology) bool {
	statuses := h.Statuses()
	if slices.ContainsFunc(MarkersOf(t, statuses), func(m topology.Marker) bool { return m.Epoch > t.Epoch }) {
		return false
	}
	return slices.ContainsFunc(t.Caches, func(c topology.Cache) bool {
		return statuses[c.Name].Usable && statuses[c.Name].RunID == c.RunID
	})
}

// Version returns the version of Redis that a server had when it last answered a probe; "" if it never has.
func (h *Health) Version(server string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.records[server]; r != nil {
		return r.facts.Version
	}
	return ""
}

// Memory returns the bytes that a server used at its last probe, and the limit that it must not be made to reach. That
// is its maxmemory, which may be 0, or resultcache.EvictsFreely.
func (h *Health) Memory(t *topology.Topology, server string) (used, limit int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, i := h.records[server], t.CacheIndex(server)
	if r == nil {
		return 0, 0
	}
	usage, disposable := r.facts.Usage, i >= 0 && !t.KeepsPlainKeys(&t.Caches[i])
	if usage.Max > 0 && redisinfo.EvictsFreely(usage.Policy, disposable) {
		return usage.Used, resultcache.EvictsFreely
	}
	return usage.Used, usage.Max
}

// KeepsInFormat1 reports whether a server keeps its plain keys although t, being of format 1, cannot say so.
func (h *Health) KeepsInFormat1(t *topology.Topology, server string) bool {
	return t.Format() == topology.Format1 && h.Statuses()[server].Kept != ""
}

// noteTakenDown records that this sidecar has committed the change that takes the servers down.
func (h *Health) noteTakenDown(servers []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range servers {
		if r := h.records[name]; r != nil {
			r.tookDown = true
		}
	}
}

// revivalPoll is how often untilRevived reads the statuses.
const revivalPoll = 20 * time.Millisecond

// untilRevived returns a context that ends when one of the servers, which were gone by the statuses before, answers
// again. It cancels the commit that gives them up, since the catalog may take seconds. The caller must call stop.
func (h *Health) untilRevived(
	parent context.Context, t *topology.Topology, servers []string, before map[string]Status,
) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancel(parent)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for ctx.Err() == nil && len(withoutRevived(t, slices.Clone(servers), before, h.Statuses())) == len(servers) {
			_ = wait.Sleep(ctx, revivalPoll)
		}
	})
	return ctx, func() {
		cancel()
		watcher.Wait()
	}
}
