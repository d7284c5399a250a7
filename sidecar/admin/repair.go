package admin

import "context"

// Repaired is the answer of /moves/repair.
type Repaired struct {
	Repaired []string `json:"repaired"` // what was done; empty: ownership was not broken
}

func (s *Server) repairOwnership(ctx context.Context, _ struct{}) (any, error) {
	if s.deps.Shards.Repair == nil {
		return nil, errNotOffered
	}
	return s.deps.Shards.Repair(ctx)
}
