package txn

import (
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/sql/sqlerr"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/deadlock"
)

// This file is an event loop's side of package deadlock.

const (
	// stallPoll is how often a loop looks for stalled clients, while any client holds several sessions.
	stallPoll = 100 * time.Millisecond
	// searchEvery is the time between two searches for a client that stays stalled.
	searchEvery = 500 * time.Millisecond
)

// stall is the time for which none of a client's sessions has answered.
type stall struct {
	progress uint64
	since    time.Time
	// From the first of these to the second, all searches have found the client in a cycle that they could not prove.
	suspected, lastSuspected time.Time
}

// interruption is the error that stands for the cancellation of the messages before a position.
type interruption struct {
	err   *pgconn.PgError
	until backend.Position
}

// LockWaits watches the clients of one event loop that hold several sessions.
type LockWaits struct {
	m        *Manager
	polling  bool
	searched time.Time
}

// watch follows each session that a client takes.
func (w *LockWaits) watch(c *Client) {
	c.stall = stall{}
	if len(c.held) > 1 && !w.polling {
		w.polling = true
		w.m.deps.Runner.AfterFunc(stallPoll, w.poll)
	}
}

func (w *LockWaits) poll() {
	now := w.m.now()
	due := false
	w.polling = false
	for c := range w.holders {
		if len(c.held) < 2 {
			continue
		}
		w.polling = true
		progress, busy := c.progress()
		if !busy || progress != c.stall.progress || c.stall.since.IsZero() {
			c.stall = stall{progress: progress, since: now}
		} else if now.Sub(c.stall.since) < deadlock.Timeout {
			due = due || c.yielder != nil // all users of a table may be waiting behind it
		} else {
			due = due || now.Sub(w.searched) >= searchEvery
		}
	}
	if due {
		w.searched = now
		w.m.deps.FindDeadlocks()
	}
	if w.polling {
		w.m.deps.Runner.AfterFunc(stallPoll, w.poll)
	}
}

// holders iterates over the clients that hold sessions.
func (w *LockWaits) holders(yield func(*Client) bool) {
	seen := map[*Client]bool{}
	for s := range w.m.sessions {
		if c := s.client; c != nil && !seen[c] {
			seen[c] = true
			if !yield(c) {
				return
			}
		}
	}
}

// progress counts the answers of the client's sessions, and reports whether one of them owes another. It leaves out
// the idle ones, which a commit's heartbeat keeps answering.
func (c *Client) progress() (answers uint64, busy bool) {
	for _, s := range c.held {
		if s.Busy() {
			answers += uint64(s.Answering())
			busy = true
		}
	}
	return answers, busy
}

func (s *Session) lockName() deadlock.Session {
	return deadlock.Session{Shard: s.Shard(), ID: s.Server.Owner}
}

// Clients describes the clients that hold sessions.
func (w *LockWaits) Clients() (all []deadlock.Client) {
	for c := range w.holders {
		described := deadlock.Client{ID: c.ID, Yields: c.yielder != nil, Queued: !c.WaitingSince.IsZero()}
		described.Progress, _ = c.progress()
		if c.tx != nil {
			described.Began = c.tx.began.UnixNano()
		}
		described.Sessions = each.Map(c.held, (*Session).lockName)
		all = append(all, described)
	}
	return all
}

// Break ends the wait by which a client is part of a cycle. It does nothing if the client has gone on since it was
// described, or if the cycle may yet end by itself.
func (c *Client) Break(described deadlock.Client, cycle *deadlock.Cycle) {
	if progress, _ := c.progress(); progress != described.Progress {
		return
	}
	for _, s := range c.held {
		if s.lockName() != cycle.Waits[0].Waiter || !s.Busy() {
			continue
		}
		if err := c.errorFor(cycle); err != nil {
			s.interruption = interruption{err: err, until: s.Next()}
			s.Cancel(func() {})
		}
	}
}

func (c *Client) errorFor(cycle *deadlock.Cycle) *pgconn.PgError {
	switch {
	case cycle.IsOwn():
		return errSharedServer(cycle.Waits[0])
	case c.yielder != nil && c.yielder.takes(cycle):
		return errYield
	case !cycle.Mature():
		return nil
	case cycle.Proven:
		return errDeadlock(cycle)
	case c.stall.suspect(c.m.now()) > c.m.cfg.LockWait:
		return sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction. If this goes on, see ringside status.",
			"could not serialize access: a wait for a lock on %s may be a deadlock, which ringside cannot rule out",
			cycle.Waits[0].Waiter.Shard)
	}
	return nil
}

// suspect notes a cycle without proof, and returns for how long there has been one.
func (s *stall) suspect(now time.Time) time.Duration {
	if now.Sub(s.lastSuspected) > deadlock.LongestRound+searchEvery {
		s.suspected = now
	}
	s.lastSuspected = now
	return now.Sub(s.suspected)
}

func errSharedServer(w deadlock.Wait) *pgconn.PgError {
	return sqlerr.Refuse(sqlerr.NotSupported,
		"Send statements on roles outside of DO blocks and functions. Before DROP OWNED or REASSIGN OWNED, commit a "+
			"REVOKE or a new owner for the role's databases, tablespaces and parameters.",
		"shard %s shares its server with %s, and the transaction would change an object of that server through both",
		w.Waiter.Shard, w.Blocker.Shard)
}

func errDeadlock(cycle *deadlock.Cycle) *pgconn.PgError {
	shards := each.Map(cycle.Waits, func(w deadlock.Wait) string { return w.Waiter.Shard })
	err := sqlerr.Refuse(sqlerr.Deadlock, "Repeat the transaction, and take locks in one order.", "deadlock detected")
	err.Detail = fmt.Sprintf("This transaction waits on %s for this one.",
		strings.Join(shards, " for another, which waits on "))
	return err
}
