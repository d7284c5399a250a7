package results

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// The pauses after a check that has failed at a shard, and after one that has got no token. The latter is short, since
// each change of a cached table causes it until the shards have the new epoch, and no result is served meanwhile.
const (
	retryAfter   = 250 * time.Millisecond
	refetchAfter = 20 * time.Millisecond
)

// changeGrace is how long hits go on after a poll has told of a change. Most checks end sooner, so no statement waits
// for them.
const changeGrace = 250 * time.Millisecond

// snapshots keeps one event loop's snapshot of one scope up to date while statements ask for it.
type snapshots struct {
	deps  *Deps
	scope scope

	current    *snapshot // nil: none
	stale      bool      // a reader has found another token than that of current
	staleAt    uint16    // the vnode of the last such reader
	refuted    bool      // a session has denied the description of current, which has caused one early check
	checkEarly bool      // that check is still to begin
	// sessionsFrom is when the roles' default settings were last seen to change. Older sessions may have other ones.
	sessionsFrom time.Time

	check    shared
	retryAt  time.Time
	obstacle string // of the last check
	copies   copyFetcher
	by       *topology.Topology // of the check under way

	degraded     bool
	degradedAsOf time.Time
}

func newSnapshots(deps *Deps, of scope) *snapshots {
	s := &snapshots{deps: deps, scope: of}
	s.copies = copyFetcher{newLink: deps.NewLink, done: s.gotCopies}
	return s
}

// degradedLife spares most lookups the followers' locks. It is short beside the lag from which a shard is degraded.
const degradedLife = 50 * time.Millisecond

// anyDegraded reports whether direct writes on one of the current snapshot's shards may be noticed late.
func (s *snapshots) anyDegraded() bool {
	if now := s.deps.Runner.Now(); now.Sub(s.degradedAsOf) >= degradedLife {
		s.degraded = slices.ContainsFunc(s.current.shards, s.deps.Degraded)
		s.degradedAsOf = now
	}
	return s.degraded
}

const beingRead = "the system catalogs are being read"

// get returns the snapshot for t, or why there is none. It may wait for a check.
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
		case s.obstacle != "":
			return nil, s.obstacle
		case tries == 2: // the first wait may have been for a check that began too early
			return nil, beingRead
		}
		s.check.await(waiter, now)
	}
}

// outdate notes that the reader of a result in a vnode has found a copy of the token that old does not confirm.
func (s *snapshots) outdate(old *snapshot, vnode uint16) {
	if s.current == old {
		s.stale = true
		s.staleAt = vnode
	}
}

// refute has the catalogs checked early, after a session has shown other definitions than old has. It does so once for
// a description, since a lasting difference, such as another search path on one shard, must not cause check after
// check. Hits go on meanwhile: they are at most late.
func (s *snapshots) refute(old *snapshot) {
	if s.current.description == old.description && !s.refuted {
		s.refuted = true
		s.checkEarly = true
	}
}

// begin starts a check, with the token.
func (s *snapshots) begin(t *topology.Topology, now time.Time) {
	if now.Sub(s.retryAt) > 3*retryAfter {
		s.obstacle = "" // it is too old to keep a statement from waiting
	}
	s.check.began = now
	s.by = t
	s.copies.fetch(t, s.scope == homeShard, s.staleAt)
}

func (s *snapshots) gotCopies(fetched []catalogCopy, obstacle string) {
	if len(fetched) == 0 {
		s.fail(obstacle, refetchAfter)
		return
	}
	if s.deps.Runner.Abandoned() {
		return
	}
	t := s.by
	checker := &s.deps.Catalogs.checkers[s.scope]
	var refuted *snapshot
	if s.checkEarly {
		refuted = s.current
	}
	s.checkEarly = false
	s.deps.Runner.Go(func(ctx context.Context) {
		var next *snapshot
		var err error
		check := func() { next, err = checker.after(ctx, fetched, refuted, t, s.deps.Services) }
		if p := s.deps.Panics.Run(check); p != nil {
			err = p
		}
		s.deps.Runner.Submit(func() { s.install(next, err) })
	})
}

func (s *snapshots) fail(obstacle string, pause time.Duration) {
	s.retryAt = s.deps.Runner.Now().Add(pause)
	s.obstacle = obstacle
	s.check.end()
}

func (s *snapshots) install(next *snapshot, err error) {
	if errors.Is(err, errTooOften) {
		s.fail(beingRead, retryAfter)
		return
	}
	if err != nil {
		if s.obstacle == "" {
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
	s.obstacle = ""
	s.check.end()
}
