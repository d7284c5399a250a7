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
	uniqueCallStatement = wire.Own(origin.UniqueCallSQL)
	maySeeKeyStatement  = wire.Own(`select ringside.may_see_key($1)`)
	timeoutsStatement   = wire.Own(`select (pg_catalog.date_part('epoch', pg_catalog.current_setting(name)::pg_catalog.interval)
	operator(pg_catalog.*) 1000)::pg_catalog.int4 from (values ('lock_timeout'), ('statement_timeout')) v(name)`)
)

// uniques returns what the row service checks its own writes by, or nil if it has none.
func (m *Manager) uniques() *unique.Cluster {
	if rows, ok := m.deps.Rows.(interface{ Unique() *unique.Cluster }); ok {
		return rows.Unique()
	}
	return nil
}

// uniqueCaller is a transaction as package unique knows it, for one statement. It implements unique.Caller.
//
// A shard on which the transaction has neither written nor locked is asked in one of the sidecar's own sessions. So it
// does not become a part of the commit, and no writer needs a second session of the clients' pool.
type uniqueCaller struct {
	tx    *Transaction
	began time.Time // of the statement

	// Set at the first wait.
	waitingSince time.Time
	deadline     time.Time // zero: none
	timeout      error
}

const (
	// pollFor is how long a writer polls for the end of another one. After that it waits for the lock itself, in a
	// session of the clients' pool, so that the search for deadlocks sees the wait.
	pollFor = 250 * time.Millisecond
	// probeWait limits each such wait. The search needs it to last well beyond deadlock.Timeout.
	probeWait = 5 * time.Second
)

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
			inside[i], sessions = s.sendUniqueCall(call), append(sessions, s)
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
			answers[i], others = others[0], others[1:]
		}
	}
	return answers, nil
}

// awaitAside waits for the lock that has blocked a call in one of the sidecar's own sessions, which are too few for
// long waits. It makes that call in a borrowed session, and rolls it back.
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

// lockLimit returns how long a call is to wait for a lock, or 0 if it polls.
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

// Sleep ends a wait for another writer as a wait for its lock would end: by the client's own limits.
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

// sendUniqueCall sends a call without Sync.
func (s *Session) sendUniqueCall(call unique.Call) *backend.Answer {
	if s.Answering() >= s.calling.until {
		s.calling.from = s.Next()
	}
	a := s.Ask(uniqueCallStatement, call.Key, call.Vnodes, call.Request)
	s.calling.until = s.Next()
	return a
}

// withoutParameters takes the sidecar's key out of an error, where log_parameter_max_length_on_error would show it.
func withoutParameters(err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && strings.Contains(pg.Where, "$3 = ") &&
		strings.Contains(pg.Where, "ringside") {
		pg.Where = ""
	}
	return err
}

// maySee reports whether a server would show the session's role the values of a violation.
func (s *Session) maySee(v *unique.Violation) bool {
	// Strings always encode.
	described, _ := json.Marshal(unique.Violation{Schema: v.Schema, Table: v.Table, Columns: v.Columns})
	rows, err := s.Fetch(maySeeKeyStatement, described)
	return err == nil && wire.IsTrue(rows[len(rows)-1][0])
}
