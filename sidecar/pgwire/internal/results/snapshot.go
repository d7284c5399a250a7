package results

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// retryAfter is the pause after a check that has failed.
const retryAfter = 250 * time.Millisecond

// snapshots keeps one event loop's snapshot up to date while statements ask for it.
type snapshots struct {
	deps *Deps

	current *snapshot // nil: none
	stale   bool      // a reader has found another token than that of current
	// sessionsFrom is when the roles' default settings were last seen to change. Older sessions may have other ones.
	sessionsFrom time.Time

	check    shared
	failed   time.Time
	obstacle string // of the last check
	lookup   resultcache.Lookup
	link     resultcache.Link
	by       *topology.Topology // of the check under way
}

const beingRead = "the system catalogs are being read"

// get returns the snapshot for t, or why there is none. It may wait for a check.
func (s *snapshots) get(t *topology.Topology, waiter *task.Task) (*snapshot, string) {
	for tries := 0; ; tries++ {
		now, last := s.deps.Runner.Now(), s.current
		valid := last != nil && !s.stale && last.describes(t) && last.Valid(now)
		wanted := !valid || last.Due(now)
		if wanted && !s.check.running() && now.Sub(s.failed) >= retryAfter {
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

// outdate notes that a reader has found another token than that of old.
func (s *snapshots) outdate(old *snapshot) { s.stale = s.stale || s.current == old }

// begin starts a check, with the token.
func (s *snapshots) begin(t *topology.Topology, now time.Time) {
	if s.link == nil {
		s.link = s.deps.NewLink(&s.lookup, s.gotToken)
		s.lookup.Tokens = []*resultcache.Token{{Key: tabletoken.Catalog.Key()}}
	}
	if now.Sub(s.failed) > 4*retryAfter {
		s.obstacle = "" // it is too old to keep a statement from waiting
	}
	s.check.began, s.by, s.lookup.Since = now, t, t.Results().Since
	s.link.Find()
}

func (s *snapshots) gotToken() {
	if s.lookup.Outcome == resultcache.Bypass {
		s.fail(s.lookup.Reason)
		return
	}
	if s.deps.Runner.Abandoned() {
		return
	}
	t, token := s.by, bytes.Clone(s.lookup.Stamps)
	s.deps.Runner.Go(func(ctx context.Context) {
		var next *snapshot
		var err error
		if p := s.deps.Panics.Run(func() { next, err = s.deps.Catalogs.after(ctx, token, t, s.deps.Services) }); p != nil {
			err = p
		}
		s.deps.Runner.Submit(func() { s.install(next, err) })
	})
}

func (s *snapshots) fail(obstacle string) {
	s.failed, s.obstacle = s.deps.Runner.Now(), obstacle
	s.check.end()
}

func (s *snapshots) install(next *snapshot, err error) {
	if errors.Is(err, errTooOften) {
		s.fail(beingRead)
		return
	}
	if err != nil {
		if s.obstacle == "" {
			s.deps.Log.Warn("no results are cached for now", "error", err)
		}
		s.fail("the system catalogs of a shard cannot be read")
		return
	}
	if s.current == nil || !slices.Equal(s.current.defaults, next.defaults) {
		s.sessionsFrom = s.deps.Runner.Now()
		s.deps.RenewSessions()
	}
	s.current, s.stale, s.obstacle = next, false, ""
	s.check.end()
}
