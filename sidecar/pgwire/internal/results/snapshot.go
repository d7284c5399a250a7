package results

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/internal/wait"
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
	// scope says which shards the snapshots of the system catalogs cover: the home shard alone, or all shards.
	scope scope

	// current is the latest snapshot of the system catalogs that this loop has received, or nil before the first.
	current *snapshot
	// stale is true if a lookup has found signs of DDL since the snapshot in current was read: the cache entry that DDL
	// invalidates may have changed. No new lookup uses current until a refresh has succeeded.
	stale bool
	// staleAt is the vnode of the last lookup that found signs of newer DDL, and so set stale. The next refresh of the
	// snapshot also asks that vnode's cache server for the entry that DDL invalidates.
	staleAt uint16
	// refuted is true if a session has shown other definitions than the snapshot in current has. It stays true until
	// the system catalogs are found changed, so that a lasting difference has them read early only once.
	refuted bool
	// checkEarly is true if the system catalogs are to be read ahead of schedule, because a session has shown other
	// definitions than the current snapshot has. It is cleared when that reading begins.
	checkEarly bool
	// sessionsFrom is when this loop first saw the present default settings of the roles and the database. A session
	// that was opened earlier may have other defaults, so a client that holds one bypasses the cache.
	sessionsFrom time.Time

	// check is the refresh of the snapshot of the system catalogs that is in progress, if any, for which statements can
	// wait.
	check sharedLoad
	// retryAt is the time before which the snapshot of the system catalogs is not refreshed, because the last attempt
	// has failed.
	retryAt time.Time
	// lastFailure is the reason why the last refresh of the snapshot of the system catalogs has failed, or "". While it
	// is set, a statement that lacks a valid snapshot bypasses the cache instead of waiting. A successful refresh
	// clears it, and so does the start of one long after the failure.
	lastFailure string
	// copies fetches the catalog token, the entry that DDL invalidates, from all cache servers, as the first step of
	// refreshing the snapshot.
	copies copyFetcher
	// checkTopology is the topology for which the running refresh of the snapshot of the system catalogs was started.
	checkTopology *topology.Topology

	// degraded is true if, when last checked, some shard's WAL reader was absent or lagged, so that writes which pass
	// through no sidecar may be noticed late. Statements skip the cache then.
	degraded bool
	// degradedAsOf is when the shards were last checked for an absent or lagging WAL reader. The answer is reused for
	// degradedLife.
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

// anyDegraded reports whether the WAL reader of one of the current snapshot's shards is absent or lags, so that writes
// which pass through no sidecar may be noticed late. The answer may be up to degradedLife old.
func (s *snapshots) anyDegraded() bool {
	if now := s.deps.Runner.Now(); wait.Age(s.degradedAsOf, now) >= degradedLife {
		s.degraded = slices.ContainsFunc(s.current.shards, s.deps.Degraded)
		s.degradedAsOf = now
	}
	return s.degraded
}

// beingRead is the reason for a bypass while there is no valid snapshot.
const beingRead = "the system catalogs are being read"

// get returns a valid snapshot of the system catalogs for t, or nil and the reason why the statement must skip the
// cache. It starts a refresh if one is needed. Without a valid snapshot it may suspend waiter for up to two refreshes,
// each for at most shareWait.
func (s *snapshots) get(t *topology.Topology, waiter *task.Task) (*snapshot, string) {
	for tries := 0; ; tries++ {
		now := s.deps.Runner.Now()
		last := s.current
		valid := last != nil && !s.stale && last.describes(t) && last.Valid(now)
		wanted := !valid || last.Due(now) || s.checkEarly
		if valid {
			changedAt, changed := s.deps.Catalogs.watcher.ChangedSince(last.checked)
			wanted = wanted || changed
			valid = !changed || wait.Age(changedAt, now) < changeGrace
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

// markStale keeps statements from using old, a snapshot of the system catalogs, if it is still the current one. Call it
// when a lookup in vnode has found that the cache entry which DDL invalidates may have changed since old was read.
func (s *snapshots) markStale(old *snapshot, vnode uint16) {
	if s.current == old {
		s.stale = true
		s.staleAt = vnode
	}
}

// refute has the system catalogs read ahead of schedule, after a session has shown other definitions than the snapshot
// old has. It does so only once until the catalogs are found changed, since a lasting difference, such as another
// search path on one shard, must not cause one reading after another. Cached results are still served meanwhile: at
// worst they do not reflect the latest DDL yet.
func (s *snapshots) refute(old *snapshot) {
	if s.current.description == old.description && !s.refuted {
		s.refuted = true
		s.checkEarly = true
	}
}

// begin starts a check, which refreshes the snapshot of the system catalogs for t. It fetches the catalog token, the
// cache entry that DDL invalidates. gotCopies continues the check.
func (s *snapshots) begin(t *topology.Topology, now time.Time) {
	if now.Sub(s.retryAt) > 3*retryAfter {
		s.lastFailure = "" // The last failure is too old to keep a statement from waiting for this check.
	}
	s.check.began = now
	s.checkTopology = t
	s.copies.fetch(t, s.scope == homeShard, s.staleAt)
}

// gotCopies continues a refresh of the snapshot of the system catalogs, once the cache servers have returned their
// copies of the entry that DDL invalidates. It runs the checker on another goroutine, and then has install called on
// the event loop. If no copy was fetched, the check fails with reason.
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

// fail ends the running refresh of the snapshot of the system catalogs as failed, and no refresh begins during pause.
// The current snapshot serves for as long as it is valid. Without a valid one, statements bypass the cache with reason.
func (s *snapshots) fail(reason string, pause time.Duration) {
	s.retryAt = s.deps.Runner.Now().Add(pause)
	s.lastFailure = reason
	s.check.end()
}

// install ends the running refresh of the snapshot of the system catalogs. It makes next the current snapshot, or
// records err as the failure. If next is the first snapshot, or has other default settings, it has the pooled sessions
// replaced.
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
