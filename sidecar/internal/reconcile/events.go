package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/cache"
	"ringside/internal/finding"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// eventsRetry is the pause before a server that has refused the setting is asked again.
	eventsRetry = 30 * time.Second
	// eventsRecordTimeout bounds recording the setting. Without a catalog it covers the time that gossip takes to drop
	// a dead sidecar.
	eventsRecordTimeout = 10 * time.Second
)

// EventsFeed reads and commits topologies. *feed.Feed implements it.
type EventsFeed interface {
	Catalog() *feed.Catalog
	Changed() <-chan struct{}
	Refresh(ctx context.Context)
	Update(ctx context.Context, change feed.Change) (*topology.Topology, error)
}

// EventsKeeper gives all cache servers the value of notify-keyspace-events that the topology records: a server forgets
// it when it restarts, and one that joins has never had it. Set the exported fields before use. Safe for concurrent
// use.
type EventsKeeper struct {
	Topology *topology.Holder
	Feed     EventsFeed
	Servers  *cache.Servers
	Health   *Health
	// Unanimous reports whether all sidecars are known and have this sidecar's topology.
	Unanimous func() bool
	Log       *slog.Logger

	mu   sync.Mutex
	sent map[string]eventsSent // by server; Run replaces the map and never changes it
}

// eventsSent is the last value that a server has answered to.
type eventsSent struct {
	gen          uint64 // of the server
	runID, value string
	refusal      error
	at           time.Time
}

// due reports whether c is to be sent value.
func (s eventsSent) due(c *topology.Cache, value string, now time.Time) bool {
	return s.runID != c.RunID || s.gen != c.Gen || s.value != value || s.refusal != nil && now.Sub(s.at) >= eventsRetry
}

// Run keeps the servers set until ctx ends.
func (k *EventsKeeper) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed, pause := k.Feed.Changed(), eventsRetry
		if t := k.Topology.Current(); t.KeyspaceEvents != nil && !k.apply(ctx, t) {
			pause = ProbeInterval
		}
		feed.Await(ctx, changed, pause)
	}
	return nil
}

// apply sends the recorded value to the servers that are due for t's, and reports whether all of them have answered.
func (k *EventsKeeper) apply(ctx context.Context, t *topology.Topology) (complete bool) {
	value, now, statuses := *t.KeyspaceEvents, time.Now(), k.Health.Statuses()
	before, sent := k.lastSent(), map[string]eventsSent{}
	var due []string
	complete = true
	for i := range t.Caches {
		switch c := &t.Caches[i]; {
		case c.RunID == "":
		case !before[c.Name].due(c, value, now):
			sent[c.Name] = before[c.Name]
		case statuses[c.Name].Usable && statuses[c.Name].RunID == c.RunID:
			due = append(due, c.Name)
		default:
			complete = false
		}
	}
	value, results := k.sendRecorded(ctx, due)
	for name, err := range results {
		if err != nil && !isRefusal(err) {
			complete = false
			continue
		}
		if err != nil && before[name].refusal == nil {
			k.Log.Warn("a cache server refuses notify-keyspace-events", "server", name, "error", err)
		}
		c := &t.Caches[t.CacheIndex(name)]
		sent[name] = eventsSent{gen: c.Gen, runID: c.RunID, value: value, refusal: err, at: now}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sent = sent
	return complete
}

func (k *EventsKeeper) lastSent() map[string]eventsSent {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sent
}

// isRefusal reports whether a server has answered, and will answer the same again.
func isRefusal(err error) bool {
	return !errors.Is(err, cache.ErrTouched) && cache.Answered(err) && !cache.Occupied(err)
}

// Problems names the servers that refuse the recorded value.
func (k *EventsKeeper) Problems() []finding.Finding {
	var problems []finding.Finding
	sent := k.lastSent()
	for _, name := range slices.Sorted(maps.Keys(sent)) {
		if s := sent[name]; s.refusal != nil {
			refused := finding.Newf("cache server %s refuses CONFIG SET notify-keyspace-events %q (%v), "+
				"so its keys may cause no notifications", name, s.value, s.refusal)
			problems = append(problems, refused.Fixf("allow the command in its ACL"))
		}
	}
	return problems
}

// SetKeyspaceEvents sets notify-keyspace-events on all servers that can be reached, and records it for the others.
// Format 1 cannot record it. Nothing is recorded unless a server has accepted the value, since only a server can tell
// whether it is valid. If a server refuses, the error wraps its reply, also if others have accepted.
func (k *EventsKeeper) SetKeyspaceEvents(ctx context.Context, value string) error {
	names := namesOf(k.Topology.Current(), func(c *topology.Cache) bool { return c.Reachable() })
	results := k.onEach(names, func(conn *cache.EventsConn) error { return conn.Set(ctx, value) })
	var refusal, failure error
	var accepted []string
	for _, name := range names {
		switch err := results[name]; {
		case err == nil:
			accepted = append(accepted, name)
		case isRefusal(err):
			refusal = cmp.Or(refusal, error(&cache.ServerError{Server: name, Err: err}))
		default:
			failure = cmp.Or(failure, error(&cache.ServerError{Server: name, Err: err}))
		}
	}
	if len(accepted) == 0 {
		return cmp.Or(refusal, failure, errors.New("no cache server is in use"))
	}
	if err := k.record(ctx, value); err != nil {
		return fmt.Errorf("the cache servers have the value, but it is not recorded for their restarts: %w", err)
	}
	k.settle(ctx, accepted)
	return refusal
}

// record commits the value. Without a catalog it goes on until all sidecars agree on a topology that has the value,
// because a rival topology would bring the former value back.
func (k *EventsKeeper) record(ctx context.Context, value string) error {
	ctx, cancel := context.WithTimeout(ctx, eventsRecordTimeout)
	defer cancel()
	k.Feed.Refresh(ctx)
	for ctx.Err() == nil {
		t, err := k.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
			if t.Format() == topology.Format1 {
				return t, nil
			}
			return topology.WithKeyspaceEvents(t, value)
		})
		if errors.Is(err, feed.ErrContended) {
			continue
		}
		if err != nil || k.Feed.Catalog() != nil || t.Format() == topology.Format1 {
			return err
		}
		agreed, err := feed.AwaitAgreed(ctx, k.Topology, k.Unanimous)
		if err != nil || agreed.KeyspaceEvents != nil && *agreed.KeyspaceEvents == value {
			return err
		}
	}
	return ctx.Err()
}
