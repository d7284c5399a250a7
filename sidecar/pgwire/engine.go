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

// errShutdown is the last message to a client that is disconnected because the sidecar stops.
var errShutdown = sqlerr.Refuse(sqlerr.Shutdown, "Connect again.", "terminating connection because the sidecar stops")

// engine is one event loop of the SQL port, with the clients that it serves and their pools of sessions. Only that loop
// may use it, except where noted.
type engine struct {
	// engines is the set of all event loops of the SQL port, with what they share.
	*engines
	// index is this event loop's position in engines.each.
	index int
	// runner is the engine's event loop, with the goroutines that work for it.
	runner *task.Runner
	// cfg is the configuration as New was given it. Reload does not change it.
	cfg Config
	// deps are the components of the sidecar that the engine uses.
	deps Deps

	// txns runs the transactions of this engine's clients, and owns its pools of sessions.
	txns *txn.Manager
	// counts are the engine's counters for the metrics, as totals since its start.
	counts sqlstats.Counts

	// observer adds each finished statement to the statistics, and passes the slow ones to the slow log.
	observer *observer

	// reader reads rows by key on this event loop, from the cache or else from their shard. It is nil if Deps.NewReader
	// is nil.
	reader Reader
	// hasher hashes the key of a cached row to its vnode, the hash bucket that decides the row's cache server and
	// shard.
	hasher *ring.Hasher
	// descriptions caches what the shards have said of the SELECTs that cached rows may answer: their columns, and
	// whether the client's role may read them.
	descriptions map[descriptionKey]*descriptionEntry
	// seenAlterations is the value that engines.alterations, the count of transactions that may have run DDL, had when
	// the cache in descriptions was last emptied. When the two differ, DDL may have changed the columns of the SELECTs
	// that are cached there.
	seenAlterations uint64
	// results is this event loop's access to cached results. It is nil if none are served.
	results *results.Cache

	// clients are the clients that the engine serves, by the process id that they were given.
	clients map[uint32]*client
	// load counts the engine's clients, including those that are being handed over to it. Any goroutine may use it.
	load atomic.Int64
	// workers are the idle coroutines for answering a client's messages, which are kept for the next clients that have
	// something to do.
	workers task.Spares[worker]

	// closing is true once the engine is draining or has stopped, so that it takes no new client.
	closing bool
	// onDrained is called when the last client has left. It is nil until drain is called, so a non-nil value also means
	// that each client is to be disconnected once it is outside a transaction block.
	onDrained func()
}

// newEngine returns the engine for an event loop that does not run yet. The caller appends it to all.each.
func newEngine(all *engines, loop *evloop.Loop, cfg Config, deps Deps) *engine {
	e := &engine{
		engines: all, index: len(all.each), runner: task.NewRunner(loop), cfg: cfg, deps: deps,
		clients: map[uint32]*client{}, hasher: ring.NewHasher(), descriptions: map[descriptionKey]*descriptionEntry{},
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
			// The answers need not be complete: they are about pausing transactions, on which no guarantee depends.
			answers, _ := deps.AskAll(ctx, question)
			return answers
		},
	})
	if reader, ok := e.reader.(ResultReader); ok && deps.Results != nil {
		e.results = results.New(results.Config{
			VerifyRate: cfg.VerifyRate, ConsistentReads: cfg.ConsistentReads,
		}, results.Deps{
			Services: *deps.Results, Runner: e.runner, Topology: deps.Topology, NewLink: reader.NewResultLink,
			Budget: all.resultBudget, Catalogs: all.catalogs, RenewSessions: e.txns.RenewSessions,
			Counts: &e.counts, Panics: e.panics, Log: deps.Log,
		})
	}
	return e
}

// password returns the password with which sessions of the user name log in to the shards. ofClients is true if that is
// the same password that the user's clients log in with.
func (e *engine) password(name string) (password string, ofClients bool) {
	user, _ := e.deps.User(name)
	return user.PasswordOnShards()
}

// countError counts an error that a client is given, if its SQLSTATE has a counter of its own: a serialization failure,
// an unsupported statement, a lack of sessions, or a commit whose outcome is unknown.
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

// adopt takes over the connection of a client that has authenticated, and starts to serve it. If shard is not empty,
// all the client's statements go there. closed is called when the client has left.
func (e *engine) adopt(r *login.Request, shard string, closed func()) {
	var secret [4]byte
	// rand.Read never fails.
	_, _ = rand.Read(secret[:])
	user, _ := e.deps.User(r.User)
	c := &client{
		engine: e, secret: binary.BigEndian.Uint32(secret[:]), tls: r.TLS, connected: e.runner.Now(), onRemoved: closed,
	}
	c.Client = e.txns.NewClient(
		txn.Login{ID: e.newID(), User: r.User, Shard: shard, SessionMode: user.SessionMode, Settings: r.Settings}, c)
	c.conn = e.runner.Attach(r.Conn, c)
	e.clients[c.ID] = c
	c.Wake()
}

// newID returns a random process id for a new client, which no other client of this sidecar has.
func (e *engine) newID() uint32 {
	for {
		if id := randomID(e.index, len(e.each)); e.clients[id] == nil {
			return id
		}
	}
}

// remove forgets a client that has left or whose engine stops, and frees its place among MaxClients. During a drain it
// calls onDrained after the last client.
func (e *engine) remove(c *client) {
	delete(e.clients, c.ID)
	e.load.Add(-1)
	c.Remove()
	c.onRemoved()
	if e.onDrained != nil && len(e.clients) == 0 {
		e.onDrained()
	}
}

// cancel serves a CancelRequest: it interrupts the running statements of the client that has key. done is called when
// the shards have taken the request, or at once if no client has that key.
func (e *engine) cancel(key login.CancelKey, done func()) {
	c := e.clients[key.PID]
	if c == nil || c.secret != key.Secret {
		done()
		return
	}
	e.counts.Cancels++
	c.cancel(done)
}

// onPanic reports a panic that has reached the event loop, and disconnects the clients that it may have affected. The
// loop has already closed the connection of h, the handler that panicked. If h is neither a client nor a session, any
// client may have lost the event that it waits for, so all clients that are not idle are disconnected.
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

// drain makes the engine refuse new clients, and disconnect each present one as soon as it is between requests and
// outside a transaction block. It does not wait. done is called when the last client has left.
func (e *engine) drain(done func()) {
	e.closing = true
	e.onDrained = sync.OnceFunc(done)
	if len(e.clients) == 0 {
		e.onDrained()
	}
	for _, c := range e.clients {
		c.Wake()
	}
}

// stop abandons all work, and ends the event loop, which closes all connections. The shards then roll back the open
// transactions. stop must run on the loop, or while the loop does not run.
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
