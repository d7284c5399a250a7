package txn

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

var (
	// uniqueCallStatement makes one call of the protocol of package unique on a shard.
	uniqueCallStatement = wire.Own(origin.UniqueCallSQL)
	// maySeeKeyStatement returns whether the session's role may read the columns of the violated key that $1 describes.
	maySeeKeyStatement = wire.Own(`select ringside.may_see_key($1)`)
	// timeoutsStatement returns two rows: the session's lock_timeout and its statement_timeout, in milliseconds.
	timeoutsStatement = wire.Own(`select (pg_catalog.date_part('epoch', pg_catalog.current_setting(name)::pg_catalog.interval)
	operator(pg_catalog.*) 1000)::pg_catalog.int4 from (values ('lock_timeout'), ('statement_timeout')) v(name)`)
)

// uniques returns the sidecar's checker of unique constraints across shards, which the SQL port shares with the service
// for cached rows (Deps.Rows). It returns nil if that has none.
func (m *Manager) uniques() *unique.Cluster {
	if rows, ok := m.deps.Rows.(interface{ Unique() *unique.Cluster }); ok {
		return rows.Unique()
	}
	return nil
}

// uniqueCaller makes the calls to the shards that check the unique values of one statement. It implements
// unique.Caller.
//
// A shard on which the transaction has neither written nor locked is asked in one of the sidecar's own sessions. So
// that shard does not become a part of the commit, and no writer needs a second session of the clients' pool.
type uniqueCaller struct {
	// tx is the transaction whose rows are checked.
	tx *Transaction
	// began is when the statement whose unique values are checked began. Its statement_timeout counts from then.
	began time.Time

	// waitingSince is when the statement first waited for a concurrent writer of a conflicting unique value. It is zero
	// if it has not waited.
	waitingSince time.Time
	// deadline is when the client's lock_timeout or statement_timeout ends the wait for another writer. It is zero
	// before the first wait, and if there is no limit.
	deadline time.Time
	// timeout is the lock_timeout or statement_timeout error that the statement gets if it still waits for a
	// conflicting writer at the deadline.
	timeout error
}

const (
	// pollFor is how long a writer polls for the end of a conflicting one. After that it waits for the lock itself, in
	// a session of the clients' pool, so that the search for deadlocks sees the wait.
	pollFor = 250 * time.Millisecond
	// probeWait limits each wait for a conflicting writer's lock. The search for deadlocks needs the wait to last well
	// beyond deadlock.Timeout.
	probeWait = 5 * time.Second
)

// session returns the client's session in which call, a query of the check of unique values across shards, must run. It
// returns nil if the call is to run outside the transaction, in one of the sidecar's own sessions.
func (c *uniqueCaller) session(call unique.Call) *Session {
	s := c.tx.Other(call.Shard)
	if current := c.tx.current; current != nil && current.Shard() == call.Shard {
		s = current
	}
	if s == nil || call.Where == unique.Aside || !c.tx.open() ||
		call.Where == unique.Either && !s.likelyWriter() && !s.effects.Has(bind.Locks|bind.Alters) {
		return nil
	}
	return s
}

// Call runs calls, the queries that check unique values across shards, on their shards at the same time. It returns
// their encoded answers in the same order.
func (c *uniqueCaller) Call(calls []unique.Call) ([][]byte, error) {
	inside := make([]*backend.Answer, len(calls))
	var sessions []*Session
	var aside []unique.Call
	if err := c.awaitAside(calls); err != nil {
		return nil, err
	}
	for i, call := range calls {
		if s := c.session(call); s != nil {
			if limit := c.lockLimit(call); limit > 0 {
				call = call.Waiting(limit)
			}
			inside[i] = s.sendUniqueCall(call)
			sessions = append(sessions, s)
			s.Submit()
		} else {
			aside = append(aside, call)
		}
	}
	var others [][]byte
	var errs []error
	if m := c.tx.m; len(aside) > 0 {
		c.tx.c.task.Offload(func(ctx context.Context) {
			others, errs = m.uniques().CallAside(ctx, aside, func(unique.Call) time.Duration { return m.cfg.QueryWait })
		})
	}
	if err := cmp.Or(withoutParameters(settleAll(sessions)), c.tx.c.task.Interrupted(), cmp.Or(errs...)); err != nil {
		return nil, err
	}
	answers := make([][]byte, len(calls))
	for i, a := range inside {
		if a != nil {
			answers[i] = a.Rows[0][0]
		} else {
			answers[i] = others[0]
			others = others[1:]
		}
	}
	return answers, nil
}

// awaitAside waits for a conflicting writer's lock that has blocked one of the calls for too long to go on polling, if
// that call runs outside the client's transaction. It waits by making the call in a session borrowed from the clients'
// pool, which it then rolls back. The sidecar's own sessions, in which such calls usually run, are too few for long
// waits. It waits only for the first such call, and at most for its lockLimit.
func (c *uniqueCaller) awaitAside(calls []unique.Call) error {
	i := slices.IndexFunc(calls, func(call unique.Call) bool { return c.lockLimit(call) > 0 && c.session(call) == nil })
	if i < 0 {
		return nil
	}
	s, err := c.tx.c.borrow(calls[i].Shard)
	if err != nil {
		return err
	}
	defer c.tx.c.returnBorrowed([]*Session{s})
	s.sendUniqueCall(calls[i].Waiting(c.lockLimit(calls[i])))
	return withoutParameters(s.Settle())
}

// lockLimit returns how long call, a query of the check of unique values, may wait on the server for a conflicting
// writer's lock. It returns 0 unless that lock has already blocked the call and the sidecar has polled for pollFor.
func (c *uniqueCaller) lockLimit(call unique.Call) time.Duration {
	now := c.tx.m.now()
	switch {
	case !call.Blocked || c.waitingSince.IsZero() || now.Sub(c.waitingSince) < pollFor:
		return 0
	case c.deadline.IsZero():
		return probeWait
	}
	return min(probeWait, c.deadline.Sub(now))
}

// Sleep pauses for d between two polls for another writer's end. It fails once the client's lock_timeout or
// statement_timeout has passed, as a wait for that writer's lock would.
func (c *uniqueCaller) Sleep(d time.Duration) error {
	m := c.tx.m
	if c.waitingSince.IsZero() {
		c.waitingSince = m.now()
		if err := c.setDeadline(); err != nil {
			return err
		}
	}
	if !c.deadline.IsZero() && m.now().After(c.deadline) {
		return c.timeout
	}
	return c.tx.c.task.Sleep(d)
}

// setDeadline reads lock_timeout and statement_timeout from the transaction's session. It sets the deadline and its
// error by the one that expires first.
func (c *uniqueCaller) setDeadline() error {
	rows, err := c.tx.current.Fetch(timeoutsStatement)
	if err != nil {
		return err
	}
	limit := func(i int) time.Duration {
		return time.Duration(binary.BigEndian.Uint32(rows[len(rows)-2+i][0])) * time.Millisecond
	}
	if limit(0) > 0 {
		c.deadline = c.waitingSince.Add(limit(0))
		c.timeout = sqlerr.Refuse(sqlerr.LockNotAvailable, "", "canceling statement due to lock timeout")
	}
	if end := c.began.Add(limit(1)); limit(1) > 0 && (c.deadline.IsZero() || end.Before(c.deadline)) {
		c.deadline = end
		c.timeout = sqlerr.Refuse(sqlerr.Cancelled, "", "canceling statement due to statement timeout")
	}
	return nil
}

// sendUniqueCall sends one call of the check of unique values, without Sync, and returns its pending answer.
func (s *Session) sendUniqueCall(call unique.Call) *backend.Answer {
	if s.Answering() >= s.uniqueCalls.until {
		s.uniqueCalls.from = s.Next()
	}
	a := s.Ask(uniqueCallStatement, call.Key, call.Vnodes, call.Request)
	s.uniqueCalls.until = s.Next()
	return a
}

// withoutParameters returns err after removing its context, if that shows the parameters of a call of package unique.
// With log_parameter_max_length_on_error, the context would reveal the sidecar's key.
func withoutParameters(err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && strings.Contains(pg.Where, "$3 = ") &&
		strings.Contains(pg.Where, "ringside") {
		pg.Where = ""
	}
	return err
}

// maySee asks the server whether the session's role may see the key values of a violation, as in the detail of an
// error. It reports false if the query fails.
func (s *Session) maySee(v *unique.Violation) bool {
	// Strings always encode.
	described, _ := json.Marshal(unique.Violation{Schema: v.Schema, Table: v.Table, Columns: v.Columns})
	rows, err := s.Fetch(maySeeKeyStatement, described)
	return err == nil && wire.IsTrue(rows[len(rows)-1][0])
}
