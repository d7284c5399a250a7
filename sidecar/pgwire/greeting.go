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

// learnStartupSettings completes c.startup by trying it in a session, unless another client has just done so.
func (w *worker) learnStartupSettings() error {
	e, c := w.e, w.c
	key := greetingKey{user: c.user, shard: c.shard, settings: c.startup.sql}
	shard := cmp.Or(c.shard, e.deps.Topology.Current().Home())
	known, ok := e.greeting[key]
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
	if known, ok := e.greeting[key]; ok && e.loop.Now().Sub(known.learnt) < greetingLife { // during the wait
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
