package reconcile

import (
	"time"

	"ringside/cache"
)

// Condition is a Status with what only operators need to know. That changes with every probe, and is no news for the
// reconcilers.
type Condition struct {
	Status
	// Refuses is the first word of the error with which the server refused the last probe's write, such as OOM.
	Refuses  string
	Failures int           // probes in a row
	Silence  time.Duration // since the server last replied, even with an error
	Replies  bool          // the last probe got a reply, even if that was an error
	Busy     bool          // it runs a script, loads its data or lets writes wait
	Usage    cache.Usage
	// EvictedLately counts the keys that the server has evicted in the last one or two evictionPeriods.
	EvictedLately int64
	// Sentinels is empty unless this sidecar is one of the few that watch the server's Sentinels.
	Sentinels SentinelReport
}

// Conditions returns the current condition of each probed server, by name.
func (h *Health) Conditions() map[string]Condition {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make(map[string]Condition, len(h.records))
	for name, r := range h.records {
		out[name] = r.condition(now)
	}
	return out
}

func (r *record) condition(now time.Time) Condition {
	heard := r.lastHeard
	if heard.IsZero() {
		heard = r.lastHealthy
	}
	return Condition{
		Status: r.status(now), Refuses: r.refuses, Failures: r.failures, Silence: now.Sub(heard), Busy: r.busy,
		Replies: r.replied, Usage: r.facts.Usage, EvictedLately: r.facts.Usage.Evicted - r.evictions.older,
		Sentinels: r.sentinels,
	}
}

// evictionPeriod is the time between the two readings that evictions keeps.
const evictionPeriod = 30 * time.Second

// evictions are two earlier readings of a server's count of evicted keys.
type evictions struct {
	older, newer int64
	newerAt      time.Time
}

// note takes a reading. It starts over after a gap in the readings, and when the count has been reset.
func (e *evictions) note(count int64, now time.Time) {
	switch age := now.Sub(e.newerAt); {
	case age >= 2*evictionPeriod || count < e.newer:
		*e = evictions{count, count, now}
	case age >= evictionPeriod:
		*e = evictions{e.newer, count, now}
	}
}
