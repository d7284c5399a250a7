package pgwire

import (
	"context"
	"errors"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/internal/sqlstats"
)

// snapshotWithin is how long a reader waits for the loops.
const snapshotWithin = time.Second

var errNoSnapshot = errors.New("an event loop of the SQL port does not answer")

// snapshots is what the server keeps from one snapshot to the next.
type snapshots struct {
	mu      sync.Mutex
	history sqlstats.History
	latest  sqlstats.Snapshot // without connections
}

// startStats registers the metrics.
func (s *Server) startStats() {
	s.snapshots.history.Sample(time.Now(), sqlstats.Counts{})
	if s.deps.Registerer != nil {
		s.deps.Registerer.MustRegister(sqlstats.NewCollector(s.Stats))
	}
}

// sampleCounts feeds the history until ctx ends.
func (s *Server) sampleCounts(ctx context.Context) {
	for wait.Rest(ctx, sqlstats.SampleEvery) == nil {
		parts, ok := gather(s.engines, func(e *engine) sqlstats.Snapshot { return sqlstats.Snapshot{Total: e.counts} })
		if ok {
			s.snapshots.mu.Lock()
			s.snapshots.history.Sample(time.Now(), sqlstats.Merge(parts).Total)
			s.snapshots.mu.Unlock()
		}
	}
}

// Stats returns the endpoint's state, without its connections. If a loop does not answer it returns the previous
// state, so that no counter seems to be reset. Any goroutine.
func (s *Server) Stats() sqlstats.Snapshot {
	if snapshot, err := s.takeSnapshot(false); err == nil {
		return snapshot
	}
	s.snapshots.mu.Lock()
	defer s.snapshots.mu.Unlock()
	return s.snapshots.latest
}

// Shapes returns the table of statements, or an empty one if a loop does not answer. Any goroutine.
func (s *Server) Shapes() sqlstats.Shapes {
	if !s.isReady() {
		return sqlstats.Shapes{}
	}
	parts, _ := gather(s.engines, func(e *engine) sqlstats.Shapes { return e.observer.table.Copy() })
	return sqlstats.MergeShapes(parts)
}

// takeSnapshot has the loops copy their state. Any goroutine.
func (s *Server) takeSnapshot(connections bool) (sqlstats.Snapshot, error) {
	if !s.isReady() {
		return sqlstats.Snapshot{}, errNoSnapshot
	}
	parts, ok := gather(s.engines, func(e *engine) (part sqlstats.Snapshot) {
		part.Total, part.Users = e.counts, e.userStats()
		if part.Pools, part.Limits = e.poolStats(); connections {
			part.Clients, part.Sessions = e.connections(s.Addr())
		}
		return part
	})
	if !ok {
		return sqlstats.Snapshot{}, errNoSnapshot
	}
	var own sqlstats.Snapshot // it comes last, so its SessionMode counts
	own.Total.RefusedClients, own.Total.FailedLogins = s.refusedClients.Load(), s.failedLogins.Load()
	for name, u := range s.access.Load().users {
		own.Users = append(own.Users, sqlstats.User{Name: name, SessionMode: u.SessionMode})
	}
	out := sqlstats.Merge(append(parts, own))
	out.At, out.Memory = time.Now(), s.engines.memory.Used()
	if t := s.deps.Topology.Current(); t != nil {
		for _, sh := range t.Shards {
			out.Shards = append(out.Shards, sh.Name)
		}
		out.Policies = s.engines.nonLocalPolicies(t)
	}
	out.SortConnections()

	s.snapshots.mu.Lock()
	defer s.snapshots.mu.Unlock()
	out.Recent = s.snapshots.history.Recent(out.At, out.Total)
	s.snapshots.latest = out
	s.snapshots.latest.Clients = nil
	s.snapshots.latest.Sessions = nil
	return out, nil
}
