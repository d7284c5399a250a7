package results

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

const (
	// retryAfter is the pause after a check that has failed at a shard, or was refused as too early.
	retryAfter = 250 * time.Millisecond
	// refetchAfter is the pause after a check that could not fetch the catalog token. It is short, because each change
	// of a cached table causes that failure until the shards have the new epoch, and no result is served meanwhile.
	refetchAfter = 20 * time.Millisecond
)

// changeGrace is how long hits go on after a poll has reported a change. Most checks end sooner, so no statement waits
// for them.
const changeGrace = 250 * time.Millisecond

// snapshots keeps one event loop's snapshot of one scope up to date while statements ask for it.
type snapshots struct {
	// deps are the dependencies of the Cache that owns this value.
	deps *Deps
	// scope says which shards the snapshots cover.
	scope scope

	// current is the latest snapshot that this loop has received, or nil before the first.
	current *snapshot
	// stale is true if a reader has found a value of the catalog token that does not confirm current. No statement uses
	// current then.
	stale bool
	// staleAt is the vnode of the last lookup that set stale. The next check also fetches the catalog token by that
	// vnode.
	staleAt uint16
	// refuted is true if a session has contradicted the description of current. That causes only one early check for
	// each description.
	refuted bool
	// checkEarly is true while the check that a session's contradiction calls for has yet to begin.
	checkEarly bool
	// sessionsFrom is when the roles' default settings were last seen to change. A session that was opened earlier may
	// have other defaults, so its client bypasses the cache.
	sessionsFrom time.Time

	// check is the check in progress, if any, for which statements can wait.
	check sharedLoad
	// retryAt is the time before which no check begins, because the last one has failed.
	retryAt time.Time
	// lastFailure is the reason why the last check has failed, or "". While it is set, a statement that lacks a valid
	// snapshot bypasses the cache instead of waiting.
	lastFailure string
	// copies fetches the catalog token from all cache servers, as the first step of a check.
	copies copyFetcher
	// checkTopology is the topology for which the check in progress was started.
	checkTopology *topology.Topology

	// degraded is the last answer of anyDegraded: true if direct writes on some shard may be noticed late.
	degraded bool
	// degradedAsOf is when degraded was computed.
	degradedAsOf time.Time
}

// newSnapshots returns the snapshots of one scope, with no current snapshot yet.
func newSnapshots(deps *Deps, of scope) *snapshots {
	s := &snapshots{deps: deps, scope: of}
	s.copies = copyFetcher{newLink: deps.NewLink, done: s.gotCopies}
	return s
}

// degradedLife is how long anyDegraded reuses its answer, which spares most lookups the locks behind Services.Degraded.
// It is short compared with the lag from which a shard counts as degraded.
const degradedLife = 50 * time.Millisecond

// anyDegraded reports whether direct writes on one of the current snapshot's shards may be noticed late.
func (s *snapshots) anyDegraded() bool {
	if now := s.deps.Runner.Now(); now.Sub(s.degradedAsOf) >= degradedLife {
		s.degraded = slices.ContainsFunc(s.current.shards, s.deps.Degraded)
		s.degradedAsOf = now
	}
	return s.degraded
}

// beingRead is the reason for a bypass while there is no valid snapshot.
const beingRead = "the system catalogs are being read"

// get returns a valid snapshot for t, or nil and the reason for the bypass. It starts a check if one is needed, and may
// suspend waiter until that check ends.
func (s *snapshots) get(t *topology.Topology, waiter *task.Task) (*snapshot, string) {
	for tries := 0; ; tries++ {
		now := s.deps.Runner.Now()
		last := s.current
		valid := last != nil && !s.stale && last.describes(t) && last.Valid(now)
		wanted := !valid || last.Due(now) || s.checkEarly
		if valid {
			changedAt, changed := s.deps.Catalogs.watcher.ChangedSince(last.checked)
			wanted = wanted || changed
			valid = !changed || now.Sub(changedAt) < changeGrace
		}
		if wanted && !s.check.running() && !now.Before(s.retryAt) {
			s.begin(t, now)
		}
		switch {
		case valid:
			return last, ""
		case s.lastFailure != "":
			return nil, s.lastFailure
		case tries == 2: // A statement waits twice, since the first check may have begun too early.
			return nil, beingRead
		}
		s.check.await(waiter, now)
	}
}

// markStale marks the current snapshot as stale, if that is still old. Call it when a lookup in vnode has found a copy
// of the catalog token that old does not confirm.
func (s *snapshots) markStale(old *snapshot, vnode uint16) {
	if s.current == old {
		s.stale = true
		s.staleAt = vnode
	}
}

// refute schedules an early check of the system catalogs, after a session has shown other definitions than old has. It
// does so only once for each description, since a lasting difference, such as another search path on one shard, must
// not cause check after check. Hits go on meanwhile: they are at most late.
func (s *snapshots) refute(old *snapshot) {
	if s.current.description == old.description && !s.refuted {
		s.refuted = true
		s.checkEarly = true
	}
}

// begin starts a check for t by fetching the catalog token. gotCopies continues the check.
func (s *snapshots) begin(t *topology.Topology, now time.Time) {
	if now.Sub(s.retryAt) > 3*retryAfter {
		s.lastFailure = "" // The last failure is too old to keep a statement from waiting for this check.
	}
	s.check.began = now
	s.checkTopology = t
	s.copies.fetch(t, s.scope == homeShard, s.staleAt)
}

// gotCopies continues a check once the copies of the catalog token have been fetched. It runs the checker on another
// goroutine, and then has install called on the event loop. If no copy was fetched, the check fails with reason.
func (s *snapshots) gotCopies(fetched []catalogCopy, reason string) {
	if len(fetched) == 0 {
		s.fail(reason, refetchAfter)
		return
	}
	if s.deps.Runner.Abandoned() {
		return
	}
	t := s.checkTopology
	checker := &s.deps.Catalogs.checkers[s.scope]
	var refuted *snapshot
	if s.checkEarly {
		refuted = s.current
	}
	s.checkEarly = false
	s.deps.Runner.Go(func(ctx context.Context) {
		var next *snapshot
		var err error
		check := func() { next, err = checker.check(ctx, fetched, refuted, t, s.deps.Services) }
		if p := s.deps.Panics.Run(check); p != nil {
			err = p
		}
		s.deps.Runner.Submit(func() { s.install(next, err) })
	})
}

// fail ends the check in progress without a snapshot. Statements bypass the cache with reason, and no check begins
// during pause.
func (s *snapshots) fail(reason string, pause time.Duration) {
	s.retryAt = s.deps.Runner.Now().Add(pause)
	s.lastFailure = reason
	s.check.end()
}

// install ends the check in progress. It makes next the current snapshot, or records err as the check's failure. If the
// default settings have changed, it has the pooled sessions replaced.
func (s *snapshots) install(next *snapshot, err error) {
	if errors.Is(err, errTooOften) {
		s.fail(beingRead, retryAfter)
		return
	}
	if err != nil {
		if s.lastFailure == "" {
			s.deps.Log.Warn("no results are cached for now", "error", err)
		}
		s.deps.Counts.ResultFaults++
		s.fail("the system catalogs of a shard cannot be read", retryAfter)
		return
	}
	if s.current == nil || !slices.Equal(s.current.defaults, next.defaults) {
		s.sessionsFrom = s.deps.Runner.Now()
		s.deps.RenewSessions()
	}
	if s.refuted && s.current.description != next.description {
		s.refuted = false
	}
	s.current = next
	s.stale = false
	s.lastFailure = ""
	s.check.end()
}
