package pgwire

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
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
	w.adoptStartupSettings()
	key := &pgproto3.BackendKeyData{ProcessID: c.id, SecretKey: binary.BigEndian.AppendUint32(nil, c.secret)}
	w.out.write(appendMessage(nil, key))
	w.ready()
}

// adoptStartupSettings gives the client its start-up settings, and reports them.
func (w *worker) adoptStartupSettings() {
	c := w.c
	c.settings, c.dialect = c.startup, c.startup.dialect
	for _, name := range slices.Sorted(maps.Keys(c.startup.reported)) {
		w.out.write(appendMessage(nil, &pgproto3.ParameterStatus{Name: name, Value: c.startup.reported[name]}))
	}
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
	c.startup.reported = maps.Clone(be.session.Parameters)
	if len(e.greeting) >= maxGreetings {
		clear(e.greeting)
	}
	e.greeting[key] = greeting{settings: c.startup, learnt: e.loop.Now()}
	return nil
}
