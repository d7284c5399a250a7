package admin

import "context"

// SchemaSource is the answer to POST /shards/check: the shard from which a new one gets its schema.
type SchemaSource struct {
	Home string `json:"home"`
	DSN  string `json:"dsn"` // of its server, past any pooler, without a password
}

func (s *Server) checkShard(ctx context.Context, body []byte) (any, error) {
	in := NewShard{Weight: 1, MaxConnections: 64}
	if err := decodeBody(body, &in); err != nil {
		return nil, err
	}
	if s.deps.Shards.Check == nil {
		return nil, errNotOffered
	}
	return s.deps.Shards.Check(ctx, in)
}
