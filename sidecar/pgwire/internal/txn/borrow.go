package txn

import (
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// beginBorrowedStatement begins the transaction of a borrowed session, whatever the client's default modes are.
var beginBorrowedStatement = wire.Own("begin isolation level read committed read write")

// borrow returns an extra session on shard that is no part of the client's transaction, even if that already has one
// there. It may wait for the pool. The session has the client's settings, hides its notices, and has been sent a BEGIN
// for READ COMMITTED. The caller passes it to returnBorrowed before the transaction takes another session.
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

// returnBorrowed rolls back the sessions that borrow has returned, and gives them back to the pool.
func (c *Client) returnBorrowed(sessions []*Session) {
	defer c.task.Restore(c.task.Shield())
	for _, s := range sessions {
		// The caller already has the first error.
		_ = s.Settle()
		backend.Query(s.Backend, "rollback", backend.Discard)
	}
	closeFailed(sessions)
	for _, s := range sessions {
		s.quiet = false
		c.Release(s)
	}
}
