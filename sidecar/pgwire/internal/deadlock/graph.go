package deadlock

import (
	"cmp"
	"slices"
	"time"
)

// Timeout is the age that all waits of a cycle must have before a transaction fails for it, as with a server's
// deadlock_timeout. A younger wait may be one that its own limit ends, such as a mover's.
const Timeout = time.Second

// Session names a session on a shard.
type Session struct {
	Shard string `json:"shard"`
	// ID is the mark of a SQL port's session, which a pooler cannot hide. Of any other it is the negated process id.
	ID int `json:"id"`
}

// Client is a client of a SQL port that holds sessions. It travels between sidecars as JSON.
type Client struct {
	ID       uint32    `json:"id"`
	Began    int64     `json:"began"` // of its transaction, in Unix nanoseconds
	Sessions []Session `json:"sessions"`
	// Progress changes whenever one of its sessions answers.
	Progress uint64 `json:"progress"`
	// Yields says that its statement can be undone and repeated without an error.
	Yields bool `json:"yields,omitempty"`
	// Queued says that it waits for a further session.
	Queued bool `json:"queued,omitempty"`
}

func (c *Client) olderThan(other *Client) bool {
	return cmp.Or(cmp.Compare(c.Began, other.Began), cmp.Compare(c.ID, other.ID)) < 0
}

// Edge identifies one wait of a session for another.
type Edge struct {
	Waiter, Blocker Session
	// Instance tells the wait, and the blocker's transaction, from later ones of the same sessions.
	Instance string
}

// TableLock is a lock as LOCK TABLE names it.
type TableLock struct {
	Table, Mode string
	Children    bool // with the table's partitions and heirs
}

// SQL returns the statement that takes the lock.
func (l TableLock) SQL() string {
	only := "only "
	if l.Children {
		only = ""
	}
	return "lock table " + only + l.Table + " in " + l.Mode + " mode"
}

// Wait is an Edge as one reading has found it.
type Wait struct {
	Edge
	Age     time.Duration
	Lock    TableLock // zero unless the waiter wants a table's lock
	Assumed bool      // the server has not confirmed the blocker
}

// Cycle is the waits that lead from a client back to that client.
type Cycle struct {
	Waits []Wait // the client's own is the first, and a wait for the client the last
	// Proven is false if the cycle rests on an assumption: about a sidecar that has not answered, a pool or a blocker.
	Proven bool
}

// Mature reports whether all waits have lasted for Timeout.
func (c *Cycle) Mature() bool {
	return !slices.ContainsFunc(c.Waits, func(w Wait) bool { return w.Age < Timeout })
}

// IsOwn reports whether the client waits for its own session on another shard of the same server. No repetition helps.
func (c *Cycle) IsOwn() bool {
	return len(c.Waits) == 1 && c.Waits[0].Waiter.Shard != c.Waits[0].Blocker.Shard
}

// graph has the waits of all shards, and the clients that link them.
type graph struct {
	waits   map[Session][]Wait // by waiter
	waiters []Session
	clients map[Session]*Client
}

func newGraph(waits []Wait, clients []Client) *graph {
	g := &graph{waits: map[Session][]Wait{}, clients: map[Session]*Client{}}
	for _, w := range waits {
		if g.waits[w.Waiter] == nil {
			g.waiters = append(g.waiters, w.Waiter)
		}
		g.waits[w.Waiter] = append(g.waits[w.Waiter], w)
	}
	for i := range clients {
		for _, s := range clients[i].Sessions {
			g.clients[s] = &clients[i]
		}
	}
	return g
}

// cycleOf returns a cycle that c has to break, or nil. That falls to a client that yields, and without one to the
// youngest client that links two sessions in it. A cycle without such a link is its server's to break.
func (g *graph) cycleOf(c *Client) *Cycle {
	for _, assumes := range []bool{false, true} {
		for _, start := range c.Sessions {
			s := search{graph: g, victim: c, start: start, assumes: assumes, seen: map[visit]bool{}}
			if waits := s.from(visit{session: start}); waits != nil {
				slices.Reverse(waits)
				return &Cycle{Waits: waits, Proven: !assumes}
			}
		}
	}
	return nil
}

// search is a depth-first search for a way from one of the victim's sessions to the victim.
type search struct {
	*graph
	victim  *Client
	start   Session
	assumes bool
	seen    map[visit]bool
}

type visit struct {
	session Session
	linked  bool // the way there has a link
}

// from returns the rest of the way in reverse order, or nil.
func (s *search) from(v visit) []Wait {
	if s.seen[v] {
		return nil
	}
	s.seen[v] = true
	for _, w := range s.waits[v.session] {
		tooYoung := w.Age < Timeout && !s.victim.Yields
		if tooYoung || (w.Assumed && !s.assumes) {
			continue
		}
		if s.closes(w.Blocker, v.linked) {
			return []Wait{w}
		}
		for _, next := range s.heldUpBy(w.Blocker) {
			if rest := s.from(visit{next, v.linked || next != w.Blocker}); rest != nil {
				return append(rest, w)
			}
		}
	}
	return nil
}

func (s *search) closes(blocker Session, linked bool) bool {
	if blocker == s.start {
		return linked && s.victim.Yields
	}
	return slices.Contains(s.victim.Sessions, blocker)
}

// heldUpBy returns the sessions whose waits keep a blocker from ending, as far as the victim is to break them.
func (s *search) heldUpBy(blocker Session) []Session {
	switch c := s.clients[blocker]; {
	case blocker == s.start:
		return nil
	case s.isUnclaimed(blocker) && s.assumes: // all such sessions may be of one client
		return slices.DeleteFunc(slices.Clone(s.waiters), func(other Session) bool { return !s.isUnclaimed(other) })
	case c == nil:
		return []Session{blocker}
	case s.victim.Yields && c.Queued && s.assumes: // sessions that wait may fill its pool
		return slices.DeleteFunc(slices.Clone(s.waiters), func(other Session) bool { return other.Shard == blocker.Shard })
	case s.victim.Yields:
		return c.Sessions
	case c.Yields:
		return nil
	case c.olderThan(s.victim):
		return c.Sessions
	}
	return []Session{blocker}
}

// isUnclaimed reports whether a session is of a SQL port that has not answered.
func (g *graph) isUnclaimed(s Session) bool { return s.ID > 0 && g.clients[s] == nil }
