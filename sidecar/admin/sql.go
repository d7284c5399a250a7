package admin

// SQLEndpoint is the SQL endpoint of this sidecar in the answer of /pools.
type SQLEndpoint struct {
	Clients      int       `json:"clients"`
	Waiting      int       `json:"waiting"` // clients that wait for a session
	InUse        int       `json:"in_use"`  // sessions, on all shards
	Idle         int       `json:"idle"`
	Transactions uint64    `json:"transactions"`
	Shed         uint64    `json:"shed"` // statements refused for want of a session
	Pools        []SQLPool `json:"pools"`
}

// SQLPool is the sessions of one user on one shard.
type SQLPool struct {
	Shard        string `json:"shard"`
	User         string `json:"user"`
	InUse        int    `json:"in_use"`
	Kept         int    `json:"kept"` // of those in use: the ones that stay with their client between transactions
	Idle         int    `json:"idle"`
	Waiting      int    `json:"waiting"`
	OldestWaitMS int64  `json:"oldest_wait_ms"`
}

// sqlEndpoint returns nil if the endpoint is off.
func (s *Server) sqlEndpoint() *SQLEndpoint {
	if s.deps.SQL == nil {
		return nil
	}
	return s.deps.SQL()
}
