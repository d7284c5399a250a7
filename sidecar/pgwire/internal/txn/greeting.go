package txn

import (
	"cmp"

	"ringside/internal/sql/exec"
)

// Greet completes the client's login. It learns what a server makes of the start-up settings, and makes them the
// client's settings. It fails if they are invalid, if a shard refuses the role, or if it needs a session and gets none.
func (c *Client) Greet() error {
	err := c.learnStartupSettings()
	if c.batch.avoidHome(err) {
		err = c.learnStartupSettings()
	}
	if err == nil {
		c.watchdog.setDefaults(c.startup.defaults)
		c.adoptStartupSettings()
	}
	return err
}

// Greeted reports whether Greet has succeeded.
func (c *Client) Greeted() bool { return c.settings != nil }

// ApplicationName returns the client's application_name, or "" if it has set none. A change that the open transaction
// has made on a server is not included.
func (c *Client) ApplicationName() string {
	return cmp.Or(c.settings, c.startup).values[applicationName]
}

// Dialect returns the client's present settings that affect how a statement is read and planned, such as its search
// path.
func (c *Client) Dialect() *exec.Dialect { return &c.dialect.Dialect }

// Parsing returns a cache key for the client's session-level settings: a server parses statements alike under equal
// keys. Changes that the open transaction has made on a server are not included.
func (c *Client) Parsing() string { return c.settings.parsing }

// adoptStartupSettings puts the client's start-up settings in force, and forgets its currval and lastval. It serves the
// login and DISCARD ALL.
func (c *Client) adoptStartupSettings() {
	c.settings = c.startup
	c.dialect = c.startup.dialect
	c.ParametersChanged = true
	c.sequences.Discard() // DISCARD ALL forgets currval and lastval too
}

// Parameters returns the values, by name, that a server would have reported to the client by ParameterStatus. It also
// clears ParametersChanged, unless the transaction has a session. The caller must not change the map, which may be
// shared.
func (c *Client) Parameters() map[string]string {
	s := c.Session()
	// ParametersChanged stays true during a transaction, whose end may change the values back.
	if c.ParametersChanged = s != nil; s != nil {
		return s.parameters()
	}
	return c.settings.reported
}

// loginShard returns the shard whose defaults the client is told: the one that it has named at login, or else the home
// shard, or the shard that replaces it while it is down.
func (c *Client) loginShard() string {
	if c.Shard != "" {
		return c.Shard
	}
	return c.defaultShard()
}

// awaitLoginCheck waits until the pools know whether shard still accepts the client's role, and whether the role's
// defaults have changed. It returns early if the client disconnects.
func (c *Client) awaitLoginCheck(shard string) {
	done := false
	c.m.Pools.AwaitCheck(shard, c.User, func() {
		done = true
		c.task.Wake()
	})
	for !done && !c.task.Gone {
		c.task.Suspend()
	}
}

// FollowDefaults reads the client's search path and other settings again if its role's defaults have changed, and
// otherwise does nothing. The client's next session has the new defaults, and the router must resolve names by the same
// search path. Call it between batches. It may wait for a session. While the client has a transaction or holds a
// session, and after a failure, it leaves the work to a later call.
func (c *Client) FollowDefaults() {
	shard := cmp.Or(c.Shard, c.m.topology().Home())
	if c.tx != nil || len(c.held) > 0 || !c.m.Pools.Outdated(shard, c.User, c.settings.dialect.asOf) {
		return
	}
	// Any request to cancel was meant for the last batch.
	c.task.Cancelled = false
	s, err := c.acquireWith(shard, c.settings, acquireOptions{})
	if err != nil {
		return
	}
	defer c.Release(s)
	next := *c.settings
	if next.dialect, next.defaults, err = s.fetchDefaults(); err != nil {
		return
	}
	c.watchdog.setDefaults(next.defaults)
	if next.reported = s.parameters(); c.startup == c.settings {
		c.startup = &next
	}
	c.settings = &next
	c.dialect = next.dialect
	c.ParametersChanged = true
}

// learnStartupSettings completes c.startup with the search path, default timeouts and parameters that a server gives
// for it. It tries the settings in a session, unless the answer to a recent login is cached. While no session is idle,
// it also accepts a cached answer that is due for renewal, so that a login need not wait for a busy pool.
func (c *Client) learnStartupSettings() error {
	m := c.m
	key := outcomeKey{user: c.User, shard: c.Shard, before: c.startup.sql}
	shard := c.loginShard()
	if m.outcomes[key] != nil {
		c.awaitLoginCheck(shard)
	}
	if err := m.Pools.Admit(c.User); err != nil {
		return err
	}
	known, due := m.outcomeOf(key, shard)
	if known != nil && due {
		if s, idle := c.tryAcquire(shard, nil, nil); idle {
			c.hold(s)
			known = nil
		}
	}
	if known != nil {
		c.startup = known.after
		return nil
	}
	s, err := c.acquireWith(shard, c.startup, acquireOptions{shared: true})
	if err != nil {
		return err
	}
	defer c.Release(s)
	// This runs before Release, which needs the role's default timeouts.
	defer func() { c.watchdog.setDefaults(c.startup.defaults) }()

	// Another client may have learnt the outcome during the wait for the session.
	if known, due := m.outcomeOf(key, shard); !due {
		c.startup = known.after
		return nil
	}
	learnt := s.newOutcome()
	if c.startup.dialect, c.startup.defaults, err = s.fetchDefaults(); err != nil {
		return err
	}
	c.startup.reported = s.parameters()
	learnt.after = c.startup
	m.outcomes.put(key, learnt)
	return nil
}
