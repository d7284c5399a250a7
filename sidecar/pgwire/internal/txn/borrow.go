package txn

import (
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

var beginBorrowedStatement = wire.Own("begin isolation level read committed read write")

// borrow returns a session that is no part of the client's transaction, even on a shard where that has one. The
// session has been sent BEGIN. The caller passes it to returnBorrowed before the transaction takes another.
func (c *Client) borrow(shard string) (*Session, error) {
	s, ok := c.tryAcquire(shard, nil, func(*Session) bool { return true })
	if !ok {
		var err error
		if s, err = c.queue(shard); err != nil {
			return nil, err
		}
	}
	c.hold(s)
	if err := s.configure(c.settings); err != nil {
		s.Close()
		c.Release(s)
		return nil, err
	}
	s.branch = branch{claims: s.claims}
	s.quiet = true
	s.Post(beginBorrowedStatement, wire.NoArguments)
	return s, nil
}

// returnBorrowed rolls back what the sessions have done, and releases them.
func (c *Client) returnBorrowed(sessions []*Session) {
	defer c.task.Restore(c.task.Shield())
	for _, s := range sessions {
		_ = s.Settle() // the caller has the first error
		backend.Query(s.Backend, "rollback", backend.Discard)
	}
	closeFailed(sessions)
	for _, s := range sessions {
		s.quiet = false
		c.Release(s)
	}
}
