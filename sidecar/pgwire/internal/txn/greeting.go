package txn

import (
	"cmp"

	"ringside/internal/sql/exec"
)

// Greet ends the client's start-up, so that it has settings.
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

// ApplicationName returns the name that the client has given itself.
func (c *Client) ApplicationName() string {
	return cmp.Or(c.settings, c.startup).values[applicationName]
}

// Dialect returns what planners must know of the client's settings.
func (c *Client) Dialect() *exec.Dialect { return &c.dialect.Dialect }

// Parsing is equal for clients under whose settings a server parses alike.
func (c *Client) Parsing() string { return c.settings.parsing }

func (c *Client) adoptStartupSettings() {
	c.settings = c.startup
	c.dialect = c.startup.dialect
	c.ParametersChanged = true
	c.sequences.Discard() // DISCARD ALL forgets currval and lastval too
}

// Parameters returns what a server would have told the client by ParameterStatus. The result may be shared.
func (c *Client) Parameters() map[string]string {
	s := c.Session()
	if c.ParametersChanged = s != nil; s != nil { // the end of the transaction may change them back
		return s.parameters()
	}
	return c.settings.reported
}

// loginShard is the shard whose defaults the client is told.
func (c *Client) loginShard() string {
	if c.Shard != "" {
		return c.Shard
	}
	return c.defaultShard()
}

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

// FollowDefaults reads a client's dialect and parameters again after its role's defaults have changed. Its next
// session has the new ones, and the router must resolve names by the same search path. After a failure the next batch
// tries again.
func (c *Client) FollowDefaults() {
	shard := cmp.Or(c.Shard, c.m.topology().Home())
	if c.tx != nil || len(c.held) > 0 || !c.m.Pools.Outdated(shard, c.User, c.settings.dialect.asOf) {
		return
	}
	c.task.Cancelled = false // that was for the last batch
	s, err := c.acquireWith(shard, c.settings, request{})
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

// learnStartupSettings completes c.startup by trying it in a session, unless another client has just done so. An
// outcome that is due serves while no session is idle, so that a login needs none while all are busy.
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
	s, err := c.acquireWith(shard, c.startup, request{shared: true})
	if err != nil {
		return err
	}
	defer c.Release(s)
	defer func() { c.watchdog.setDefaults(c.startup.defaults) }() // before Release, which goes by them

	if known, due := m.outcomeOf(key, shard); !due { // another client has learnt it during the wait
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
