package txn

import (
	"errors"
	"slices"
	"time"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// This file takes sessions from the pool for a client, and gives them back.

// configureTries is how many pooled sessions may turn out unusable before the client is given the error.
const configureTries = 3

// acquireOptions has the options with which acquireWith prepares a session.
type acquireOptions struct {
	// pipelined lets acquireWith return before the session has answered the statements that reset it.
	pipelined bool
	// shared is true if the session's answers may be cached for other clients. The session must then have exactly the
	// wanted settings, so it is reset if a function may have changed them, unless the client keeps that session.
	shared bool
}

// acquireWith returns the session that the client holds on shard, or else waits for one from the pool. It gives the
// session the wanted settings, and removes what another client has left in it. If a pooled session turns out unusable,
// it tries another, up to configureTries in all.
func (c *Client) acquireWith(shard string, wanted *settings, how acquireOptions) (*Session, error) {
	for tries := 1; ; tries++ {
		s, err := c.acquireAny(shard, wanted)
		if err != nil {
			return nil, err
		}
		if how.shared {
			s.dropUnread()
		}
		wanted := c.alike(s, wanted)
		if how.pipelined && s.sendReset(wanted) {
			return s, nil
		}
		used := s.settings != nil
		if err = s.configure(wanted); err == nil || s.kept {
			return s, err
		}
		// The session may have died in the pool, or its last client's statement_timeout may have struck.
		s.Close()
		c.Release(s)
		if !used || tries == configureTries || c.task.Interrupted() != nil {
			return nil, err
		}
	}
}

// acquireAny returns the session that the client already holds on shard, or else waits for one from the pool. It
// prefers one that has the wanted settings and needs no reset, but does not configure the session.
func (c *Client) acquireAny(shard string, wanted *settings) (*Session, error) {
	if s := onShard(c.held, shard); s != nil {
		s.ResumeRead()
		return s, nil
	}
	c.announceLoan()
	take := c.take
	if len(c.held) == 0 {
		take = c.takeFirst
	}
	s, err := take(shard, wanted)
	if err != nil {
		c.loans.ReleaseUnused()
		return nil, err
	}
	c.hold(s)
	return s, nil
}

// takeFirst waits for a pooled session on shard, for a client that holds none yet. To avoid deadlocks in the pools,
// they may ask the client to take a session on every shard in advance, and may begin to ask so during the wait.
// takeFirst then sets those sessions aside for later requests.
func (c *Client) takeFirst(shard string, wanted *settings) (*Session, error) {
	t := c.m.topology()
	if !c.loans.TakesInAdvance(shard, len(t.Shards)) {
		s, err := c.take(shard, wanted)
		if err != nil || !c.loans.TakesInAdvance(shard, len(t.Shards)) {
			return s, err
		}
		if shard == t.Home() {
			c.loans.SetAside(s)
		} else {
			c.m.Pools.Release(s)
		}
	}
	// A statement on all shards takes its sessions in this order too. If the home shard comes twice, take finds the
	// same session again.
	for _, name := range slices.Concat([]string{t.Home()}, exec.ShardsWith(t, nil)) {
		if c.m.deps.Shards.Down(name) != nil {
			continue
		}
		switch s, err := c.take(name, wanted); {
		case err == nil:
			c.loans.SetAside(s)
		case errors.Is(err, sqlpool.ErrStandsStill):
			c.loans.ReleaseUnused()
			return c.take(shard, wanted)
		case name == shard || !sqlerr.IsOutage(err):
			return nil, err
		}
	}
	return c.take(shard, wanted)
}

// take returns an idle session of shard's pool, or else waits for one. It prefers a session that has the wanted
// settings and needs no reset. The caller must then call c.hold to use the session, or c.loans.SetAside to keep it for
// a later request.
func (c *Client) take(shard string, wanted *settings) (*Session, error) {
	recent := onShard(c.recent, shard)
	s, ok := c.takeIdle(shard, recent, func(s *Session) bool {
		return s.has(wanted) && !s.needsFullReset && (!s.dirty || s == recent && s.owner == c.ID)
	})
	if ok {
		return s, nil
	}
	return c.queue(shard)
}

// tryAcquire tells the pools what kind of work the client needs a session for, and returns an idle session of shard's
// pool, or false if the client would have to wait. It prefers a session for which fits is true, and among equals
// prefer. Both may be nil. The caller must then call c.hold, which makes the session the client's.
func (c *Client) tryAcquire(shard string, prefer *Session, fits func(*Session) bool) (*Session, bool) {
	c.announceLoan()
	return c.takeIdle(shard, prefer, fits)
}

// takeIdle returns an idle session of shard's pool without waiting, or false if the client would have to wait. It
// prefers a session for which fits is true, and among equals prefer. It closes and skips each session that has idled so
// long that idle_session_timeout might end it under the next statement.
func (c *Client) takeIdle(shard string, prefer *Session, fits func(*Session) bool) (*Session, bool) {
	for {
		s, ok := c.loans.TryAcquire(shard, prefer, fits)
		if !ok || s.idleLimit == 0 || c.m.now().Sub(s.Used) < s.idleLimit/2 {
			return s, ok
		}
		s.Close()
	}
}

// announceLoan tells the pools what the client's next request for a session is for: a further session, work on one
// shard only, a transaction block, or an autocommit statement. The pools reserve sessions accordingly.
func (c *Client) announceLoan() {
	c.m.renewShadowed()
	t := c.m.topology()
	switch {
	case len(c.held) > 0:
		c.loans.Extend(c.held[0].Shard() == t.Home())
	case len(t.Shards) == 1 || c.Shard != "" || c.SessionMode:
		// A client in session mode would never give a reserved session back.
		c.loans.Begin(c.m.Pools, c.User, sqlpool.OneShard)
	case c.InBlock():
		c.loans.Begin(c.m.Pools, c.User, sqlpool.Block)
	default:
		c.loans.Begin(c.m.Pools, c.User, sqlpool.Autocommit)
	}
}

// hold makes the client the holder of a session that it has taken from the pool, and adds it to c.held. It marks the
// session for a full reset if functions may have left state in it that is another client's, or is out of date. It also
// sets the timer of the client's timeouts, and starts polling for deadlocks if the client now holds several sessions.
func (c *Client) hold(s *Session) {
	// The client's own leftovers are wrong too once it has worked in another session: lastval would give an older
	// value.
	s.needsFullReset = s.needsFullReset || s.dirty && (s.owner != c.ID || onShard(c.recent, s.Shard()) != s)
	s.client = c
	s.owner = c.ID
	s.Used = c.m.now()
	s.Lend((*borrower)(c))
	s.ChargeTo(&c.Memory)
	c.held = append(c.held, s)
	c.watchdog.arm()
	c.m.LockWaits.watch(c)
}

// queue waits in the queue of shard's pool for a session, at most for query_wait, and counts the time as waited. It
// fails if the client is interrupted, or is chosen as the victim of a deadlock in the pools.
func (c *Client) queue(shard string) (s *Session, err error) {
	done := false
	c.WaitingSince = c.m.now()
	withdraw := c.loans.Acquire(shard, func(got *Session, failed error) {
		s = got
		err = failed
		done = true
		c.task.Wake()
	})
	for !done && c.task.Interrupted() == nil {
		c.task.Suspend()
	}
	if err != nil {
		c.noteAcquireError(shard, err)
	}
	waited := c.m.now().Sub(c.WaitingSince)
	c.m.deps.Counts.WaitTime += waited
	if c.batch != nil {
		c.batch.Waited += waited
	}
	c.WaitingSince = time.Time{}
	if !done {
		withdraw()
		return nil, c.task.Interrupted()
	}
	if deadlock, ok := errors.AsType[*sqlpool.DeadlockError](err); ok {
		return nil, refuseVictim(deadlock)
	}
	return s, err
}

// refuseVictim returns the error for the victim of a deadlock in the pools. Its SQLSTATE is 40P01 only if the cycle is
// certain.
func refuseVictim(deadlock *sqlpool.DeadlockError) error {
	state := sqlerr.NoSession
	if deadlock.Certain {
		state = sqlerr.Deadlock
	}
	return sqlerr.Refuse(state, "Repeat the transaction. If this is frequent, raise the budget: "+
		"ringside shard set "+deadlock.Shard+" --max-connections N.", "%v", deadlock)
}

// Release gives a session back to the pool, or closes it if it is lost, busy, in a transaction or not properly reset.
// It also gives back the sessions that the client has taken in advance and not used.
func (c *Client) Release(s *Session) {
	c.held = slices.DeleteFunc(c.held, func(held *Session) bool { return held == s })
	s.client = nil
	s.kept = false
	s.temporary = nil
	if failed := s.resetFailed(); !s.TakeBack() || failed {
		s.Close()
		c.loans.ReleaseUnused()
		return
	}
	c.recent = append(slices.DeleteFunc(c.recent, func(old *Session) bool { return old.Shard() == s.Shard() }), s)
	s.Used = c.m.now()
	s.idleLimit = c.watchdog.pooledLimit()
	s.ResumeRead()
	c.loans.Release(s)
}

// Ask takes a session on shard, has it describe one statement and run another, and releases it. described is only
// parsed and described. question, a query of the sidecar's own, is run with argument as its parameter. The first two
// rows of the result have one value each, the server's descriptions of the parameters and of the columns of described.
// The rows of question follow. The client must hold no session.
func (c *Client) Ask(shard string, described, question *wire.Statement, argument []byte) ([][][]byte, error) {
	s, err := c.acquireWith(shard, c.settings, acquireOptions{shared: true})
	if err != nil {
		return nil, err
	}
	defer c.Release(s)
	s.quiet = true
	defer func() { s.quiet = false }()
	if err := s.Parse(described, backend.Discard); err != nil {
		return nil, err
	}
	s.DescribeStatement("", backend.Collect)
	return s.Fetch(question, argument)
}
