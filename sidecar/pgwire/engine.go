package pgwire

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/panics"
	"ringside/internal/pgpool"
	"ringside/ring"
	"ringside/sidecar/pgwire/internal/login"
	"ringside/sidecar/pgwire/internal/schemas"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// maxSpares is how many idle workers, and how many transactions, are kept for reuse.
const maxSpares = 128

// schemaWait is how long a transaction with sessions waits for the schema.
const schemaWait = 7 * time.Second

// engine serves the clients that have logged in. Everything in it belongs to the event loop, except where noted.
type engine struct {
	loop *evloop.Loop
	cfg  Config
	deps Deps

	pools    *sqlpool.Pools[*backend]
	planner  *planner
	schemas  *schemas.Source
	fences   policyFences
	types    map[string]*shardTypes // by shard
	shares   shares
	greeting greetings
	counts   counts
	panics   *panics.Reporter // any goroutine

	// For reads from the cache.
	reader       Reader
	hasher       *ring.Hasher
	descriptions map[descriptionKey]*descriptionEntry

	clients      map[uint32]*client
	backends     map[*backend]struct{}
	lastID       uint32
	lastPortal   uint64 // numbers the portals of cursors
	workers      spares[worker]
	transactions spares[transaction]

	drained func() // set by drain; called when the last client has left
	stopped bool

	// What cannot run on the loop runs on goroutines under ctx.
	ctx        context.Context
	cancelAll  context.CancelFunc
	goroutines sync.WaitGroup
}

// counts are the totals since the start.
type counts struct {
	transactions, queries                uint64
	received, sent                       uint64 // bytes from and to clients
	transactionTime, queryTime, waitTime time.Duration

	retries, conflicts, refused, overloaded uint64
	idleTimeouts, cancels                   uint64
	cachedReads                             uint64
	planHits, planMisses                    uint64
	invalidatingCommits, unknownOutcomes    uint64
}

// countError counts an error that a client is given, by its SQLSTATE.
func (c *counts) countError(state string) {
	switch state {
	case stateSerialization:
		c.conflicts++
	case stateNotSupported:
		c.refused++
	case stateNoSession:
		c.overloaded++
	case stateOutcomeUnknown:
		c.unknownOutcomes++
	}
}

// spares is a bounded stack of objects for reuse.
type spares[T any] []*T

// take returns nil if there is none.
func (s *spares[T]) take() *T {
	if len(*s) == 0 {
		return nil
	}
	last := (*s)[len(*s)-1]
	(*s)[len(*s)-1] = nil
	*s = (*s)[:len(*s)-1]
	return last
}

// put reports whether there was room.
func (s *spares[T]) put(x *T) bool {
	if len(*s) == maxSpares {
		return false
	}
	*s = append(*s, x)
	return true
}

func newEngine(loop *evloop.Loop, cfg Config, deps Deps) *engine {
	e := &engine{
		loop: loop, cfg: cfg, deps: deps, planner: newPlanner(), greeting: greetings{},
		clients: map[uint32]*client{}, backends: map[*backend]struct{}{},
		hasher: ring.NewHasher(), descriptions: map[descriptionKey]*descriptionEntry{},
	}
	e.panics = panics.NewReporter(deps.Registerer, deps.Log)
	loop.OnPanic(e.onPanic)
	if deps.NewReader != nil {
		e.reader = deps.NewReader(loop)
	}
	e.fences = policyFences{engine: e, words: map[string][]string{}}
	e.schemas = schemas.New(deps.Topology, deps.Shards, e.panics, deps.Log)
	e.ctx, e.cancelAll = context.WithCancel(context.Background())
	e.pools = sqlpool.New(
		sqlpool.Config{QueryWait: cfg.QueryWait, QueueLimit: cfg.QueueLimit, IdleTransaction: cfg.IdleTransaction},
		sqlpool.Deps[*backend]{Loop: loop, Shards: deps.Shards, Password: e.password, Attach: e.attach, Log: deps.Log})
	return e
}

// start begins the engine's background work.
func (e *engine) start() {
	e.goroutines.Go(func() { _ = e.schemas.Run(e.ctx) }) // it logs its errors, and goes on
}

// reloadSchemaInTime is for a transaction that may hold locks, which a silent home shard must not prolong. The load
// goes on after the time limit, so that one which is only slow serves the next attempt. It is called off the loop.
func (e *engine) reloadSchemaInTime(ctx context.Context) error {
	done := make(chan error, 1)
	e.goroutines.Go(func() { done <- e.schemas.Reload(ctx) })
	select {
	case err := <-done:
		return err
	case <-time.After(schemaWait):
		return refuse(stateConnectionFailure, "Repeat the transaction.",
			"the home shard has not described its tables within %v", schemaWait)
	}
}

func (e *engine) password(name string) string {
	user, _ := e.deps.User(name)
	return user.Password
}

func (e *engine) attach(shard, user string, session *pgpool.ClientSession) *backend {
	be := &backend{engine: e, shard: shard, user: user, session: session, status: statusIdle, connected: e.loop.Now()}
	be.conn = e.loop.Attach(session.Conn, be)
	e.backends[be] = struct{}{}
	return be
}

// adopt takes over a client that has authenticated. If shard is not empty, all its statements go there. closed is
// called when the client has left.
func (e *engine) adopt(r *login.Request, shard string, closed func()) {
	var secret [4]byte
	_, _ = rand.Read(secret[:]) // never fails
	user, _ := e.deps.User(r.User)
	c := &client{
		engine: e, id: e.newID(), secret: binary.BigEndian.Uint32(secret[:]), user: r.User, shard: shard,
		sessionMode: user.SessionMode, tls: r.TLS, connected: e.loop.Now(), closed: closed,
		startup: newSettings(r.Settings),
	}
	c.conn = e.loop.Attach(r.Conn, c)
	e.clients[c.id] = c
	c.wake()
}

// newID returns what a client takes for its process id: positive as an int4, and unused.
func (e *engine) newID() uint32 {
	for {
		e.lastID = e.lastID%math.MaxInt32 + 1
		if e.clients[e.lastID] == nil {
			return e.lastID
		}
	}
}

// remove forgets a client whose connection is closed and whose sessions are released.
func (e *engine) remove(c *client) {
	delete(e.clients, c.id)
	c.closed()
	if e.drained != nil && len(e.clients) == 0 {
		e.drained()
	}
}

// cancel serves a CancelRequest. done is called when the shards have taken it.
func (e *engine) cancel(key login.CancelKey, done func()) {
	c := e.clients[key.PID]
	if c == nil || c.secret != key.Secret {
		done()
		return
	}
	e.counts.cancels++
	c.cancel(done)
}

// topologyChanged has each open transaction looked at, since its rows may have left its shard.
func (e *engine) topologyChanged() {
	for be := range e.backends {
		if c := be.client; c != nil && c.tx != nil {
			c.wake()
		}
	}
}

// drain disconnects each client as soon as it is outside a transaction, and calls done after the last one.
func (e *engine) drain(done func()) {
	e.drained = sync.OnceFunc(done)
	if len(e.clients) == 0 {
		e.drained()
	}
	for _, c := range e.clients {
		c.wake()
	}
}

// stop abandons all work. The loop closes the connections, and the shards roll back.
func (e *engine) stop() {
	e.stopped = true
	e.cancelAll()
	e.pools.Close()
	for _, c := range e.clients {
		if c.worker != nil {
			c.worker.stop()
			c.worker = nil
		}
		e.remove(c)
	}
	for _, w := range e.workers {
		w.stop()
	}
}

// wait returns when the engine's goroutines have ended. It is called off the loop, after the loop has ended.
func (e *engine) wait() {
	e.cancelAll()
	e.goroutines.Wait()
	e.pools.Wait()
}
