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

// configureTries is how many pooled sessions may turn out unusable before a client is given the error.
const configureTries = 3

// request says how acquireWith prepares a session.
type request struct {
	pipelined bool // it may return before the session has answered the reset
	shared    bool // other clients may get the session's answers, so it must have just the wanted settings
}

// acquireWith waits for a session, and gives it settings and nothing of another client.
func (c *Client) acquireWith(shard string, wanted *settings, how request) (*Session, error) {
	for tries := 1; ; tries++ {
		s, err := c.acquireAny(shard, wanted)
		if err != nil {
			return nil, err
		}
		if how.shared {
			s.dropUnread()
		}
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

// acquireAny waits for the session that the client has kept, or one of the pool, if possible one that needs no reset.
func (c *Client) acquireAny(shard string, wanted *settings) (*Session, error) {
	if s := onShard(c.held, shard); s != nil {
		s.ResumeRead()
		return s, nil
	}
	c.announce()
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

// takeFirst is take for a client without sessions. The pools may have it take those of the other shards in advance,
// and may come to want that during its wait.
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
	// A scattered statement has this order too. If the home shard comes twice, take finds the same session again.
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

// take waits for a session of the pool.
func (c *Client) take(shard string, wanted *settings) (*Session, error) {
	recent := onShard(c.recent, shard)
	s, ok := c.takeIdle(shard, recent, func(s *Session) bool {
		return s.has(wanted) && !s.foreign && (!s.dirty || s == recent && s.owner == c.ID)
	})
	if ok {
		return s, nil
	}
	return c.queue(shard)
}

// tryAcquire returns a session if the client need not wait for it.
func (c *Client) tryAcquire(shard string, prefer *Session, fits func(*Session) bool) (*Session, bool) {
	c.announce()
	return c.takeIdle(shard, prefer, fits)
}

// takeIdle is Borrower.TryAcquire, but closes sessions that idle_session_timeout might end under the next statement.
func (c *Client) takeIdle(shard string, prefer *Session, fits func(*Session) bool) (*Session, bool) {
	for {
		s, ok := c.loans.TryAcquire(shard, prefer, fits)
		if !ok || s.idleLimit == 0 || c.m.now().Sub(s.Used) < s.idleLimit/2 {
			return s, ok
		}
		s.Close()
	}
}

// announce tells the pools what the client's next request is for.
func (c *Client) announce() {
	c.m.renewShadowed()
	t := c.m.topology()
	switch {
	case len(c.held) > 0:
		c.loans.Extend(c.held[0].Shard() == t.Home())
	case len(t.Shards) == 1 || c.Shard != "" || c.SessionMode: // in session mode no reserve would come back
		c.loans.Begin(c.m.Pools, c.User, sqlpool.OneShard)
	case c.InBlock():
		c.loans.Begin(c.m.Pools, c.User, sqlpool.Block)
	default:
		c.loans.Begin(c.m.Pools, c.User, sqlpool.Autocommit)
	}
}

func (c *Client) hold(s *Session) {
	// A client's own traces mislead it too, once it has worked in another session: lastval would be an older one.
	s.foreign = s.foreign || s.dirty && (s.owner != c.ID || onShard(c.recent, s.Shard()) != s)
	s.client, s.owner, s.Used = c, c.ID, c.m.now()
	s.Lend((*borrower)(c))
	s.ChargeTo(&c.Memory)
	c.held = append(c.held, s)
	c.watchdog.arm()
	c.m.LockWaits.watch(c)
}

// queue waits for the pool, at most for query_wait.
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
		c.noteRefusal(shard, err)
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

// refuseVictim gives 40P01 only for a cycle that is certain.
func refuseVictim(deadlock *sqlpool.DeadlockError) error {
	state := sqlerr.NoSession
	if deadlock.Certain {
		state = sqlerr.Deadlock
	}
	return sqlerr.Refuse(state, "Repeat the transaction. If this is frequent, raise the budget: "+
		"ringside shard set "+deadlock.Shard+" --max-connections N.", "%v", deadlock)
}

// Release gives a session back to the pool, or closes it if its state is in doubt.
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
	s.Used, s.idleLimit = c.m.now(), c.watchdog.pooledLimit()
	s.ResumeRead()
	c.loans.Release(s)
}

// Ask has a session describe a statement without running it, and then run a question of the sidecar's own. It returns
// the two answers to Describe as rows of one value, and then the question's rows. The client must hold no session.
func (c *Client) Ask(shard string, described, question *wire.Statement, argument []byte) ([][][]byte, error) {
	s, err := c.acquireWith(shard, c.settings, request{shared: true})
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
