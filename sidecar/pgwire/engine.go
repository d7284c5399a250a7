package pgwire

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"sync"
	"sync/atomic"

	"ringside/internal/evloop"
	"ringside/internal/panics"
	"ringside/internal/sql/sqlerr"
	"ringside/ring"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/login"
	"ringside/sidecar/pgwire/internal/results"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/pgwire/internal/txn"
)

var errShutdown = sqlerr.Refuse(sqlerr.Shutdown, "Connect again.", "terminating connection because the sidecar stops")

// engine serves a part of the clients that have logged in. Everything in it belongs to its event loop, except where
// noted.
type engine struct {
	*engines
	index  int // among them
	runner *task.Runner
	cfg    Config
	deps   Deps

	txns   *txn.Manager
	counts sqlstats.Counts // since the start

	observer *observer

	// For reads from the cache.
	reader       Reader
	hasher       *ring.Hasher
	descriptions map[descriptionKey]*descriptionEntry
	describedAt  uint64         // engines.alterations when descriptions was last emptied
	results      *results.Cache // nil: none are served

	clients map[uint32]*client
	load    atomic.Int64 // its clients, and those on their way to it; any goroutine
	workers task.Spares[worker]

	closing bool   // no client is taken any more
	drained func() // set by drain; called when the last client has left
}

func newEngine(all *engines, loop *evloop.Loop, cfg Config, deps Deps) *engine {
	e := &engine{
		engines: all, index: len(all.each), runner: task.NewRunner(loop), cfg: cfg, deps: deps, clients: map[uint32]*client{},
		hasher: ring.NewHasher(), descriptions: map[descriptionKey]*descriptionEntry{},
	}
	e.observer = newObserver(loop, &e.counts.Statements, deps.SlowLog)
	loop.OnPanic(e.onPanic)
	if deps.NewReader != nil {
		e.reader = deps.NewReader(loop)
	}
	e.txns = txn.NewManager(txn.Config{
		Config: sqlpool.Config{
			QueryWait: cfg.QueryWait, QueueLimit: cfg.QueueLimit, IdleTransaction: cfg.IdleTransaction,
		},
		MaxMessage: cfg.MaxMessage, MaxStatements: cfg.MaxStatements, MaxMemory: cmp.Or(cfg.MaxMemory, math.MaxInt),
		ViewTTL: cfg.ViewTTL, WriteTimeout: cfg.WriteTimeout, LockWait: cmp.Or(cfg.LockWait, cfg.QueryWait),
		ConsistentReads: cfg.ConsistentReads,
	}, txn.Deps{
		Runner: e.runner, Topology: deps.Topology, Shards: watchedShards{deps.Shards, deps.Down},
		Rows: deps.Rows, IDs: deps.IDs, Peers: allClients{askAll: deps.AskAll},
		Keyspaces: deps.Keyspaces, Fingerprints: deps.Fingerprints, Broadcast: deps.Broadcast, Suspect: deps.Suspect,
		PoisonEarly: deps.PoisonEarly, EndCatalog: deps.EndCatalog, Password: e.password,
		Altered: func() { all.alterations.Add(1) }, Counts: &e.counts, Panics: e.panics, Log: deps.Log,
		Load: deps.Load, ReadCatalogs: deps.ReadCatalogs, FollowTables: deps.FollowTables,
		Schemas: all.schemas, Memory: all.memory, FindDeadlocks: all.deadlocks.Request,
		AskAll: func(ctx context.Context, question []byte) [][]byte {
			answers, _ := deps.AskAll(ctx, question) // no promise rests on a pause
			return answers
		},
	})
	if reader, ok := e.reader.(ResultReader); ok && deps.Results != nil {
		e.results = results.New(results.Config{
			VerifyRate: cfg.VerifyRate, ConsistentReads: cfg.ConsistentReads,
		}, results.Deps{
			Services: *deps.Results, Runner: e.runner, Topology: deps.Topology, NewLink: reader.NewResultLink,
			Budget: all.storing, Catalogs: all.catalogs, RenewSessions: e.txns.RenewSessions,
			Counts: &e.counts, Panics: e.panics, Log: deps.Log,
		})
	}
	return e
}

func (e *engine) password(name string) (password string, ofClients bool) {
	user, _ := e.deps.User(name)
	return user.PasswordOnShards()
}

// countError counts an error that a client is given, by its SQLSTATE.
func (e *engine) countError(state string) {
	switch state {
	case sqlerr.Serialization:
		e.counts.Conflicts++
	case sqlerr.NotSupported:
		e.counts.Unsupported++
	case sqlerr.NoSession:
		e.counts.Overloaded++
	case sqlerr.OutcomeUnknown:
		e.counts.UnknownOutcomes++
	}
}

// adopt takes over a client that has authenticated. If shard is not empty, all its statements go there. closed is
// called when the client has left.
func (e *engine) adopt(r *login.Request, shard string, closed func()) {
	var secret [4]byte
	_, _ = rand.Read(secret[:]) // never fails
	user, _ := e.deps.User(r.User)
	c := &client{
		engine: e, secret: binary.BigEndian.Uint32(secret[:]), tls: r.TLS, connected: e.runner.Now(), closed: closed,
	}
	c.Client = e.txns.NewClient(
		txn.Login{ID: e.newID(), User: r.User, Shard: shard, SessionMode: user.SessionMode, Settings: r.Settings}, c)
	c.conn = e.runner.Attach(r.Conn, c)
	e.clients[c.ID] = c
	c.Wake()
}

// newID returns what a client takes for its process id.
func (e *engine) newID() uint32 {
	for {
		if id := randomID(e.index, len(e.each)); e.clients[id] == nil {
			return id
		}
	}
}

// remove forgets a client whose connection is closed and whose sessions are released.
func (e *engine) remove(c *client) {
	delete(e.clients, c.ID)
	e.load.Add(-1)
	c.Remove()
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
	e.counts.Cancels++
	c.cancel(done)
}

// onPanic takes the panics that reach the loop, which has closed the connection of h. If that is neither a client nor
// a session, any worker may have lost its wake-up, so all clients that have one are disconnected.
func (e *engine) onPanic(h evloop.Handler, recovered any) {
	e.panics.Report(panics.From(recovered))
	if _, isClient := h.(*client); isClient {
		return
	}
	if s := txn.SessionOf(h); s != nil {
		if c := s.Client(); c != nil {
			c.DisconnectAfterPanic()
		}
		return
	}
	for _, c := range e.clients {
		if c.worker != nil {
			c.DisconnectAfterPanic()
		}
	}
}

// drain disconnects each client as soon as it is outside a transaction, and calls done after the last one.
func (e *engine) drain(done func()) {
	e.closing, e.drained = true, sync.OnceFunc(done)
	if len(e.clients) == 0 {
		e.drained()
	}
	for _, c := range e.clients {
		c.Wake()
	}
}

// stop abandons all work, and ends the loop, which closes the connections. The shards roll back. It runs on the loop,
// or while that does not run.
func (e *engine) stop() {
	defer e.runner.Stop()
	e.closing = true
	e.runner.Abandon()
	e.txns.Pools.Close()
	e.txns.Replicas.Close()
	for _, c := range e.clients {
		if c.worker != nil {
			c.worker.co.Stop()
			c.worker = nil
		}
		e.remove(c)
	}
	for _, w := range e.workers {
		w.co.Stop()
	}
}

// wait returns when the engine's goroutines have ended. It is called off the loop, after the loop has ended.
func (e *engine) wait() {
	e.runner.Wait()
	e.txns.Pools.Wait()
	e.txns.Replicas.Wait()
}
