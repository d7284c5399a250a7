package pgwire

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"ringside/sidecar/internal/sqlstats"
)

// snapshotWithin is how long a reader waits for the loop.
const snapshotWithin = time.Second

var errNoSnapshot = errors.New("the event loop of the SQL port does not answer")

// snapshots is what the server keeps from one snapshot to the next.
type snapshots struct {
	history sqlstats.History                  // on the loop only
	latest  atomic.Pointer[sqlstats.Snapshot] // without connections
}

// startStats registers the metrics and begins to sample the counts. Call it before the loop runs.
func (s *Server) startStats() {
	s.snapshots.latest.Store(&sqlstats.Snapshot{})
	s.sampleCounts()
	if s.deps.Registerer != nil {
		s.deps.Registerer.MustRegister(sqlstats.NewCollector(s.Stats))
	}
}

func (s *Server) sampleCounts() {
	s.snapshots.history.Sample(time.Now(), s.totals())
	s.loop.AfterFunc(sqlstats.SampleEvery, s.sampleCounts)
}

// totals runs on the loop.
func (s *Server) totals() sqlstats.Counts {
	c := s.engine.counts
	c.RefusedClients, c.FailedLogins = s.refusedClients.Load(), s.failedLogins.Load()
	return c
}

// Stats returns the endpoint's state, without its connections. If the loop does not answer it returns the previous
// state, so that no counter seems to be reset. Any goroutine.
func (s *Server) Stats() sqlstats.Snapshot {
	if snapshot, err := s.takeSnapshot(false); err == nil {
		return snapshot
	}
	return *s.snapshots.latest.Load()
}

// Shapes returns the table of statements, or an empty one if the loop does not answer. Any goroutine.
func (s *Server) Shapes() sqlstats.Shapes {
	taken := make(chan sqlstats.Shapes, 1)
	if s.isReady() && s.loop.Submit(func() { taken <- s.engine.observer.table.Copy() }) {
		select {
		case shapes := <-taken:
			return shapes
		case <-time.After(snapshotWithin):
		}
	}
	return sqlstats.Shapes{}
}

// takeSnapshot has the loop copy its state. Any goroutine.
func (s *Server) takeSnapshot(connections bool) (sqlstats.Snapshot, error) {
	taken := make(chan sqlstats.Snapshot, 1)
	if !s.isReady() || !s.loop.Submit(func() { taken <- s.snapshot(connections) }) {
		return sqlstats.Snapshot{}, errNoSnapshot
	}
	select {
	case snapshot := <-taken:
		snapshot.SortConnections() // here, so that the loop does not spend the time
		return snapshot, nil
	case <-time.After(snapshotWithin):
		return sqlstats.Snapshot{}, errNoSnapshot
	}
}

// snapshot runs on the loop.
func (s *Server) snapshot(connections bool) sqlstats.Snapshot {
	out := sqlstats.Snapshot{At: time.Now(), Total: s.totals()}
	out.Recent = s.snapshots.history.Recent(out.At, out.Total)
	if t := s.deps.Topology.Current(); t != nil {
		for _, sh := range t.Shards {
			out.Shards = append(out.Shards, sh.Name)
		}
		out.Policies = s.engine.nonLocalPolicies(t)
	}
	out.Pools, out.SessionLimit = s.engine.poolStats()
	out.Memory = s.engine.txns.Memory.Used()
	users := s.engine.userStats()
	for name, u := range s.access.Load().users {
		counted := users[name]
		counted.Name, counted.SessionMode = name, u.SessionMode
		users[name] = counted
	}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		out.Users = append(out.Users, users[name])
	}
	s.snapshots.latest.Store(new(out))
	if connections {
		out.Clients, out.Sessions = s.engine.connections(s.Addr())
	}
	return out
}
