package pgwire

import (
	"context"
	"errors"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/internal/sqlstats"
)

// snapshotWithin is how long gather waits for the answers of the event loops.
const snapshotWithin = time.Second

// errNoSnapshot says that the statistics cannot be read, because an event loop is late or does not run.
var errNoSnapshot = errors.New("an event loop of the SQL port does not answer")

// snapshots is what the server keeps from one snapshot of its statistics to the next.
type snapshots struct {
	// mu guards history and latest.
	mu sync.Mutex
	// history has periodic samples of the counters, from which the recent rates are computed.
	history sqlstats.History
	// latest is the last snapshot that was taken, without its lists of connections. Stats returns it when an event loop
	// does not answer.
	latest sqlstats.Snapshot
}

// startStats takes the first sample of the counters' history, and registers the metrics.
func (s *Server) startStats() {
	s.snapshots.history.Sample(time.Now(), sqlstats.Counts{})
	if s.deps.Registerer != nil {
		s.deps.Registerer.MustRegister(sqlstats.NewCollector(s.Stats))
	}
}

// sampleCounts adds the sum of all event loops' counters to the history, once in each sqlstats.SampleEvery, until ctx
// ends.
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

// Stats returns the counters and the state of the SQL port, without the lists of connections. If an event loop does not
// answer, it returns the previous state, so that no counter seems to be reset. Any goroutine may call it.
func (s *Server) Stats() sqlstats.Snapshot {
	if snapshot, err := s.takeSnapshot(false); err == nil {
		return snapshot
	}
	s.snapshots.mu.Lock()
	defer s.snapshots.mu.Unlock()
	return s.snapshots.latest
}

// Shapes returns the statistics of each shape, which is a statement's text without its literals, summed over all event
// loops. The table is empty if a loop does not answer. Any goroutine may call it.
func (s *Server) Shapes() sqlstats.Shapes {
	if !s.isReady() {
		return sqlstats.Shapes{}
	}
	parts, _ := gather(s.engines, func(e *engine) sqlstats.Shapes { return e.observer.table.Copy() })
	return sqlstats.MergeShapes(parts)
}

// takeSnapshot collects the statistics of all event loops into one snapshot, and keeps that as the latest. If
// connections is true, the result lists every client and session too, but the kept copy does not. It fails if the
// server is not ready, or a loop does not answer. Any goroutine but a loop's may call it.
func (s *Server) takeSnapshot(connections bool) (sqlstats.Snapshot, error) {
	if !s.isReady() {
		return sqlstats.Snapshot{}, errNoSnapshot
	}
	parts, ok := gather(s.engines, func(e *engine) (part sqlstats.Snapshot) {
		part.Total = e.counts
		part.Users = e.userStats()
		if part.Pools, part.Limits = e.poolStats(); connections {
			part.Clients, part.Sessions = e.connections(s.Addr())
		}
		return part
	})
	if !ok {
		return sqlstats.Snapshot{}, errNoSnapshot
	}
	// The server's own part is merged last, so its SessionMode of each user prevails.
	var own sqlstats.Snapshot
	own.Total.RefusedClients = s.refusedClients.Load()
	own.Total.FailedLogins = s.failedLogins.Load()
	for name, u := range s.access.Load().users {
		own.Users = append(own.Users, sqlstats.User{Name: name, SessionMode: u.SessionMode})
	}
	out := sqlstats.Merge(append(parts, own))
	out.At = time.Now()
	out.Memory = s.engines.memory.Used()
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
