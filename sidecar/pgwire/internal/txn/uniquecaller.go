package txn

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math/rand/v2"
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
	deadline time.Time
	timeout  error
}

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
	for i, call := range calls {
		if s := c.session(call); s != nil {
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

// Sleep ends a wait for another writer as a wait for its lock would end: by the client's own limits, or else by
// lock_wait, since no server sees a deadlock across shards.
func (c *uniqueCaller) Sleep(d time.Duration) error {
	m := c.tx.m
	if c.timeout == nil {
		if err := c.setDeadline(); err != nil {
			return err
		}
	}
	if m.now().After(c.deadline) {
		return c.timeout
	}
	return c.tx.c.task.Sleep(d)
}

func (c *uniqueCaller) setDeadline() error {
	s, m := c.tx.current, c.tx.m
	rows, err := s.Fetch(timeoutsStatement)
	if err != nil {
		return err
	}
	limit := func(i int) time.Duration {
		return time.Duration(binary.BigEndian.Uint32(rows[len(rows)-2+i][0])) * time.Millisecond
	}
	c.deadline = m.now().Add(m.cfg.LockWait + rand.N(m.cfg.LockWait/4+1))
	c.timeout = sqlerr.Refuse(sqlerr.Deadlock, "Repeat the transaction. To wait longer, set lock_timeout.",
		"deadlock suspected: the statement has waited too long for a transaction on another shard that writes the same value")
	if !s.limited && limit(0) > 0 {
		c.deadline = m.now().Add(limit(0))
		c.timeout = sqlerr.Refuse(sqlerr.LockNotAvailable, "", "canceling statement due to lock timeout")
	}
	if end := c.began.Add(limit(1)); limit(1) > 0 && end.Before(c.deadline) {
		c.deadline, c.timeout = end, sqlerr.Refuse(sqlerr.Cancelled, "", "canceling statement due to statement timeout")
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
