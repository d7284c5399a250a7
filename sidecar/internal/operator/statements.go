package operator

import (
	"fmt"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/sqlstats"
)

// Statements answers the question of any sidecar's /statements with this sidecar's shapes.
func (r *Reporter) Statements(q admin.StatementQuestion) admin.Statements {
	if r.SQLShapes == nil {
		return admin.Statements{}
	}
	shapes := r.SQLShapes()
	out := admin.Statements{All: sumsOf(&shapes.All), Statements: make([]admin.Statement, len(shapes.Kept))}
	for i := range shapes.Kept {
		s, routes := &shapes.Kept[i], map[string]uint64{}
		byRoute := s.ByRoute
		if s.OnReplicas > 0 {
			routes["replica"] = s.OnReplicas
			byRoute[sqlstats.OneShard] -= s.OnReplicas
		}
		for route, calls := range byRoute {
			if calls > 0 {
				routes[sqlstats.Route(route).String()] = calls
			}
		}
		out.Statements[i] = admin.Statement{
			ID: fmt.Sprintf("%016x", s.ID), Text: s.Text, StatementSums: sumsOf(&s.Sums), Routes: routes,
			SQLState: s.State, Refused: s.Refusal, NotCached: s.Bypass,
			NotOnReplica: s.NotOnReplica.Text, NotOnReplicaAt: s.NotOnReplica.At,
			NarrowedBy: s.Narrowed, InvalidatedBy: s.InvalidatedBy(),
		}
	}
	return out.Top(q)
}

// sumsOf leaves the hit ratio to the sidecar that adds the answers up.
func sumsOf(s *sqlstats.Sums) admin.StatementSums {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return admin.StatementSums{
		Calls: s.Calls, Errors: s.Errors, Rows: s.Rows, Hits: s.Hits, Misses: s.Misses,
		TimeMS: ms(s.Time), LongestMS: ms(s.Longest), SavedMS: ms(s.Saved),
	}
}
