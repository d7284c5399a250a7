package pgwire

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/pgpool"
)

const (
	// greetingLife is how long a role's defaults count as known.
	greetingLife = 10 * time.Second
	// maxGreetings bounds greetings.
	maxGreetings = 256
)

// greetings remember what a session reports under the start-up settings of recent clients, so that a login needs no
// session while all are busy.
type greetings map[greetingKey]greeting

type greetingKey struct{ user, shard, settings string }

type greeting struct {
	settings *settings
	learnt   time.Time
}

// greet ends a client's start-up.
func (w *worker) greet() {
	c := w.c
	if err := w.learnStartupSettings(); err != nil {
		report := forClient(err)
		w.e.counts.countError(report.Code)
		c.disconnect(report)
		return
	}
	c.adoptStartupSettings()
	w.reportParameters()
	key := &pgproto3.BackendKeyData{ProcessID: c.id, SecretKey: binary.BigEndian.AppendUint32(nil, c.secret)}
	w.out.write(appendMessage(nil, key))
	w.ready()
}

func (c *client) adoptStartupSettings() {
	c.settings, c.dialect, c.mayBeOutdated = c.startup, c.startup.dialect, true
	c.drawn = nil // DISCARD ALL forgets currval and lastval too
}

// reportParameters tells the client the net change of its parameters, as a server does before ReadyForQuery.
func (w *worker) reportParameters() {
	c := w.c
	now, be := c.settings.reported, w.primary()
	if c.mayBeOutdated = be != nil; be != nil { // the end of the transaction may change them back
		now = be.parameters()
	}
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if was, told := c.told[name]; !told || was != now[name] {
			w.out.write(appendMessage(nil, &pgproto3.ParameterStatus{Name: name, Value: now[name]}))
		}
	}
	c.told = now
}

// parameters returns a copy of what the session has reported, without the name that it has for want of a client's.
func (be *backend) parameters() map[string]string {
	reported := maps.Clone(be.session.Parameters)
	if reported[applicationName] == pgpool.ClientApplicationName {
		reported[applicationName] = ""
	}
	return reported
}

// loginShard is the shard whose defaults the client is told.
func (c *client) loginShard() string { return cmp.Or(c.shard, c.engine.deps.Topology.Current().Home()) }

// validGreeting returns a greeting, unless the shard has refused its user or changed the user's defaults since.
func (e *engine) validGreeting(key greetingKey, shard string) (greeting, bool) {
	g, ok := e.greeting[key]
	return g, ok && !e.pools.Refused(shard, key.user) && !e.pools.Outdated(shard, key.user, g.settings.dialect.asOf)
}

func (w *worker) awaitLoginCheck(shard string) {
	c, done := w.c, false
	w.e.pools.AwaitCheck(shard, c.user, func() {
		done = true
		c.wake()
	})
	for !done && !c.gone {
		w.suspend()
	}
}

// followDefaults reads a client's dialect and parameters again after its role's defaults have changed. Its next
// session has the new ones, and the router must resolve names by the same search path. After a failure the next batch
// tries again.
func (w *worker) followDefaults() {
	c := w.c
	if c.tx != nil || c.holds() || !w.e.pools.Outdated(c.loginShard(), c.user, c.settings.dialect.asOf) {
		return
	}
	c.cancelled = false // that was for the last batch
	be, err := w.acquireConfigured(c.loginShard(), c.settings)
	if err != nil {
		return
	}
	defer w.release(be)
	s := *c.settings
	if s.dialect, err = w.fetchDialect(be); err != nil {
		return
	}
	if s.reported = be.parameters(); c.startup == c.settings {
		c.startup = &s
	}
	c.settings, c.dialect, c.mayBeOutdated = &s, s.dialect, true
}

// learnStartupSettings completes c.startup by trying it in a session, unless another client has just done so.
func (w *worker) learnStartupSettings() error {
	e, c := w.e, w.c
	key := greetingKey{user: c.user, shard: c.shard, settings: c.startup.sql}
	shard := c.loginShard()
	if _, ok := e.greeting[key]; ok {
		w.awaitLoginCheck(shard)
	}
	if err := e.pools.Admit(c.user); err != nil {
		return err
	}
	known, ok := e.validGreeting(key, shard)
	if ok && e.loop.Now().Sub(known.learnt) >= greetingLife {
		if be, idle := e.pools.TryAcquire(shard, c.user, nil); idle {
			w.hold(be)
			ok = false
		}
	}
	if ok {
		c.startup = known.settings
		return nil
	}
	be, err := w.acquireConfigured(shard, c.startup)
	if err != nil {
		return err
	}
	defer w.release(be)
	if known, ok := e.validGreeting(key, shard); ok && e.loop.Now().Sub(known.learnt) < greetingLife { // during the wait
		c.startup = known.settings
		return nil
	}
	if c.startup.dialect, err = w.fetchDialect(be); err != nil {
		return err
	}
	c.startup.reported = be.parameters()
	if len(e.greeting) >= maxGreetings {
		clear(e.greeting)
	}
	e.greeting[key] = greeting{settings: c.startup, learnt: e.loop.Now()}
	return nil
}
