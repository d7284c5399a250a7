package sqlpool

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
)

var errClosed = errors.New("the SQL port is shutting down")

// Config holds the limits of Pools. It has no defaults.
type Config struct {
	// QueryWait is the time within which a client gets a session or a refusal.
	QueryWait time.Duration
	// QueueLimit is how many clients may wait for one shard.
	QueueLimit int
	// IdleTransaction is how long the caller lets a transaction be idle; 0: for ever. The server ends the session
	// somewhat later, in case the sidecar is paused.
	IdleTransaction time.Duration
}

// Conn is a session as the caller knows it.
type Conn interface {
	comparable
	// Close begins to end the session, and must not call the Pools. The caller of New calls Pools.Closed once the
	// server has closed its side. The session may be in use: its client must then be told that it has lost it.
	Close()
	// Abort is Close without waiting for anything from the server.
	Abort(why error)
}

// Shards is what Pools needs of *origin.Fleet.
type Shards interface {
	Clients(shard string) (*pgpool.Clients, error)
}

// Deps is what Pools works with. The functions are called on the loop.
type Deps[C Conn] struct {
	Loop   *evloop.Loop
	Shards Shards
	// Password returns what a user's sessions log in with, and whether its clients give that password too.
	Password func(user string) (password string, ofClients bool)
	// Attach takes over a new session. It must not call the Pools.
	Attach func(shard, user string, s *pgpool.ClientSession) C
	Log    *slog.Logger
}

// Pools holds the sessions of all shards and users. All methods but Wait must be called on the loop.
type Pools[C Conn] struct {
	cfg      Config
	deps     Deps[C]
	shards   map[string]*shardPool[C]
	sessions map[C]*session[C]
	lenders  map[string]*lender[C] // by user
	detector detector[C]
	deniedAt time.Time // when a pool last wanted more sessions than it got

	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	closed     bool
	goroutines sync.WaitGroup
}

// New returns pools without sessions.
func New[C Conn](cfg Config, deps Deps[C]) *Pools[C] {
	if deps.Log == nil {
		deps.Log = slog.New(slog.DiscardHandler)
	}
	p := &Pools[C]{cfg: cfg, deps: deps, shards: map[string]*shardPool[C]{}, sessions: map[C]*session[C]{}}
	p.lenders, p.detector.pools = map[string]*lender[C]{}, p
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// TryAcquire returns an idle session, unless other clients wait for one. Of the user's idle sessions on the shard
// it takes one that fits, if there is one and fits is not nil, and among equals prefer. It does not allocate.
func (p *Pools[C]) TryAcquire(shard, user string, prefer C, fits func(C) bool) (c C, ok bool) {
	u := p.find(shard, user)
	if u == nil || u.queue.Len() > 0 {
		return c, false
	}
	s := u.take(u.best(p.sessions[prefer], fits))
	if s == nil {
		return c, false
	}
	return s.conn, true
}

// Acquire waits for a session. done is called once, by a task or timer of the loop, or by Close; never after cancel.
// Its error wraps shard.ErrOverloaded, is a *shard.DownError, or is the *pgconn.PgError of a refused login.
func (p *Pools[C]) Acquire(shard, user string, done func(C, error)) (cancel func()) {
	var b Borrower[C]
	b.Begin(p, user, OneShard)
	return b.Acquire(shard, done)
}

func (p *Pools[C]) shard(name string) *shardPool[C] {
	pool := p.shards[name]
	if pool == nil {
		pool = newShardPool(p, name)
		p.shards[name] = pool
	}
	return pool
}

// forget drops the pool of a shard that has been removed.
func (p *Pools[C]) forget(pool *shardPool[C]) {
	delete(p.shards, pool.name)
	for _, l := range p.lenders {
		l.shards = slices.DeleteFunc(l.shards, func(u *userPool[C]) bool { return u.pool == pool })
	}
}

// Release returns a session that is fit for another client. It does nothing for one that is being closed.
func (p *Pools[C]) Release(c C) {
	if s := p.sessions[c]; s != nil && s.state == inUse {
		s.user.release(s)
	}
}

// Closed says that a session is gone. It must be called once for each session that Attach has returned, whichever side
// has ended it and whether it was idle or not.
func (p *Pools[C]) Closed(c C) {
	if s := p.sessions[c]; s != nil {
		delete(p.sessions, c)
		s.user.forget(s)
	}
}

// Close refuses the waiting clients, and all later ones. It closes the idle sessions, and the others when they are
// released.
func (p *Pools[C]) Close() {
	p.closed = true
	p.cancel()
	for _, pool := range p.shards {
		pool.balance()
	}
}

// Wait returns when the goroutines of p have ended. It must be called after Close, and not on the loop.
func (p *Pools[C]) Wait() { p.goroutines.Wait() }

// refusedBy rewords the *pgconn.PgError in err for a client, which has passed the endpoint's own check of its password.
func refusedBy(name string, err error) error {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	named := *pg
	named.Message = "shard " + name + " refuses the sidecar's login: " + pg.Message
	if strings.HasPrefix(pg.Code, "28") {
		named.Hint = "Each of postgres.users needs a role on every shard, with its server_password or else " +
			"its password, that pg_hba.conf admits. If that demands a client certificate, map the name in the " +
			"certificate of the shard's DSN to the role in pg_ident.conf."
	}
	return &named
}

// differsFromHome words the *pgcatalog.Difference in err for a client.
func differsFromHome(name string, err error) error {
	const objectNotInPrerequisiteState = "55000"
	difference, _ := errors.AsType[*pgcatalog.Difference](err)
	return &pgconn.PgError{
		Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: objectNotInPrerequisiteState,
		Message: "shard " + name + " would compute other results than the home shard: " + difference.What,
		Hint:    "To mend that, " + difference.Fix + ".",
	}
}

func down(name string, err error) error { return &shard.DownError{Shard: name, Err: err} }
