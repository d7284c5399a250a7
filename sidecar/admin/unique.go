package admin

import "context"

// UniqueRequest says where a unique index or an exclusion constraint without the shard key is to hold.
type UniqueRequest struct {
	Index    string `json:"index"`     // as name or schema.name
	PerShard *bool  `json:"per_shard"` // only within each shard; false: in the whole cluster
}

// UniqueChange is what came of a UniqueRequest that was accepted.
type UniqueChange struct {
	Index    string   `json:"index"` // as schema.name
	PerShard bool     `json:"per_shard"`
	Notes    []string `json:"notes"`
	Epoch    uint64   `json:"epoch"`
}

func (s *Server) uniqueIndex(ctx context.Context, want UniqueRequest) (any, error) {
	switch {
	case want.Index == "":
		return nil, &bodyError{"index is missing"}
	case want.PerShard == nil:
		return nil, &bodyError{"per_shard is missing"}
	case s.deps.Tables.Unique == nil:
		return nil, errNotOffered
	}
	change, err := s.deps.Tables.Unique(ctx, want)
	change.Notes = append([]string{}, change.Notes...) // [] in JSON, not null
	return change, err
}
