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

// This file is an event loop's part in the search for deadlocks across shards (package deadlock). It notices stalled
// clients, describes them to the detector, and cancels the victim's statement.

const (
	// stallPoll is how often a loop looks for stalled clients, while any client holds several sessions.
	stallPoll = 100 * time.Millisecond
	// searchEvery is the time between two searches for deadlocks while a client stays stalled.
	searchEvery = 500 * time.Millisecond
)

// stall tracks how long a client has waited without an answer from any of its sessions.
type stall struct {
	// progress is the count of the busy sessions' answers when the client's wait began. Another count shows that a
	// session has answered since.
	progress uint64
	// since is when the client's wait is taken to have begun: the time of the last poll that found a new answer, or
	// none outstanding. It is zero from when the client takes a session until the next poll.
	since time.Time
	// suspected is when the searches for deadlocks began to find the client, without a break, in a cycle of lock waits
	// that they could not prove.
	suspected time.Time
	// lastSuspected is when a search for deadlocks last found the client in a cycle of lock waits that it could not
	// prove.
	lastSuspected time.Time
}

// interruption records why the sidecar has cancelled a session's statement, so that the client gets that reason in
// place of the server's "query canceled".
type interruption struct {
	// err is the error that the client gets in place of the server's "query canceled".
	err *pgconn.PgError
	// until is the position of the first message sent after the cancellation. err applies only to earlier messages.
	until backend.Position
}

// LockWaits watches the clients of one event loop that hold several sessions, and starts a search for deadlocks across
// shards when one of them stalls.
type LockWaits struct {
	// m is the manager whose clients are watched.
	m *Manager
	// polling is true while a call of poll is scheduled.
	polling bool
	// searched is when this event loop last requested a search for deadlocks.
	searched time.Time
}

// watch restarts the measure of how long c has waited for an answer, and starts polling for deadlocks if c holds
// several sessions. Call it whenever a client takes a session.
func (w *LockWaits) watch(c *Client) {
	c.stall = stall{}
	if len(c.held) > 1 && !w.polling {
		w.polling = true
		w.m.deps.Runner.AfterFunc(stallPoll, w.poll)
	}
}

// poll measures how long each client that holds several sessions has waited for an answer, and requests a search for
// deadlocks if one has waited long enough. It schedules itself again while there are such clients.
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
			// DDL or LOCK gets its search early, since all users of the table may be waiting behind it.
			due = due || c.yielder != nil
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

// progress returns a count that changes whenever one of the client's busy sessions answers, and whether any session has
// an outstanding answer. It leaves out the idle sessions, which keep answering a commit's heartbeat.
func (c *Client) progress() (answers uint64, busy bool) {
	for _, s := range c.held {
		if s.Busy() {
			answers += uint64(s.Answering())
			busy = true
		}
	}
	return answers, busy
}

// lockName returns the identity of the session in the lock waits that the deadlock detector reads from the shards.
func (s *Session) lockName() deadlock.Session {
	return deadlock.Session{Shard: s.Shard(), ID: s.Server.Owner}
}

// Clients describes, for the deadlock detector, each client of this event loop that holds a session.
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

// BreakDeadlock cancels the statement by which the client waits in cycle, a deadlock whose victim it is. described is
// the client as LockWaits.Clients gave it to the detector. Nothing is cancelled if the client has made progress since,
// or if errorFor lets it keep waiting, as in a cycle that is recent, or unproved for less than Config.LockWait.
func (c *Client) BreakDeadlock(described deadlock.Client, cycle *deadlock.Cycle) {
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

// errorFor returns the error with which the client's wait in cycle is to be cancelled, or nil if the client is to keep
// waiting. It may mark the client's DDL or LOCK to be undone and retried, and records how long an unproved cycle lasts.
func (c *Client) errorFor(cycle *deadlock.Cycle) *pgconn.PgError {
	switch {
	case cycle.IsOwn():
		return errSharedServer(cycle.Waits[0])
	case c.yielder != nil && c.yielder.acceptCycle(cycle):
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

// suspect records that a search for deadlocks has found the client in a cycle of lock waits that it could not prove. It
// returns for how long the searches have found one without a break.
func (s *stall) suspect(now time.Time) time.Duration {
	if now.Sub(s.lastSuspected) > deadlock.LongestRound+searchEvery {
		s.suspected = now
	}
	s.lastSuspected = now
	return now.Sub(s.suspected)
}

// errSharedServer returns 0A000 for a transaction that waits for itself in w, through two shards on the same server.
func errSharedServer(w deadlock.Wait) *pgconn.PgError {
	return sqlerr.Refuse(sqlerr.NotSupported,
		"Send statements on roles outside of DO blocks and functions. Before DROP OWNED or REASSIGN OWNED, commit a "+
			"REVOKE or a new owner for the role's databases, tablespaces and parameters.",
		"shard %s shares its server with %s, and the transaction would change an object of that server through both",
		w.Waiter.Shard, w.Blocker.Shard)
}

// errDeadlock returns 40P01 for a proven cycle, with the shards of its waits in the detail.
func errDeadlock(cycle *deadlock.Cycle) *pgconn.PgError {
	shards := each.Map(cycle.Waits, func(w deadlock.Wait) string { return w.Waiter.Shard })
	err := sqlerr.Refuse(sqlerr.Deadlock, "Repeat the transaction, and take locks in one order.", "deadlock detected")
	err.Detail = fmt.Sprintf("This transaction waits on %s for this one.",
		strings.Join(shards, " for another, which waits on "))
	return err
}
