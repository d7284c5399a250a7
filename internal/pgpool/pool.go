package pgpool

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/shard"
)

const (
	connLifetimeJitter = 6 * time.Minute
	// maxPoolSize is given to pgxpool, whose bound cannot change. The admission keeps the pool within its limit.
	maxPoolSize = 1 << 15
)

// Config describes a Pool. It has no defaults: only the fields that say so may be zero.
type Config struct {
	// Name identifies the server in errors, in the log and to the connect semaphore.
	Name string
	// Standby says that the server is a standby, as client sessions must then find it. Otherwise it is a primary.
	Standby bool
	// Budget is the initial value of what Pool.SetBudget sets.
	Budget int
	// Share is the initial value of what Pool.SetShare sets.
	Share int

	// QueueLimit is how many callers may wait before a Request is shed.
	QueueLimit int
	// QueueWait is how long a Request or Batch waits for a permit.
	QueueWait time.Duration
	// AcquireTimeout is the timeout that Pool.Acquire passes to Permit.Acquire.
	AcquireTimeout time.Duration
	// SlotTimeout bounds each of the two steps in which a new session takes its slot.
	SlotTimeout time.Duration

	// Semaphore bounds how many sessions the cluster opens at a time. It may be nil.
	Semaphore ConnectSemaphore
	// Verify checks a new session before it takes a slot; an error closes it. Its statements must begin with
	// NoSlotYet, and it must bound its own time. It may be nil.
	Verify func(ctx context.Context, conn *pgx.Conn) error
	// Home gives the sessions of SQL clients the home shard's defaults. It may be nil.
	Home HomeDefaults
	// Patience scales the connect timeout. The pool only reads it: the owner adjusts it by what its probes find.
	Patience *shard.Patience
	// WakeMonitor asks the owner to probe the server soon. It must not block or call the pool.
	WakeMonitor func()
	Log         *slog.Logger
}

// Pool holds this sidecar's sessions on one PostgreSQL server. It is safe for concurrent use.
type Pool struct {
	cfg       Config
	db        *pgxpool.Pool
	admission *admission
	limiter   limiter
	slots     slots
	backoff   backoff
	rest      rest
	lastAddr  atomic.Pointer[net.Addr] // of the last session that was opened; before that, the first one tried
	silent    silentAddrs
	activity  lastActivity
	closing   closing
	clients   Clients
	stranded  strandedSessions

	differences sync.Map // of *pgcatalog.Difference, by role; see NoteDifference

	contention     contention
	owner          int           // see LockOwner
	connectTimeout time.Duration // for all hosts of the DSN together, before Config.Patience
	reserved       atomic.Bool   // the Monitor holds a session of its own

	renewed atomic.Pointer[pgx.ConnConfig] // see Reconfigure; nil: the configuration of New counts
}

// New returns a pool that connects by conf, which comes from Configure and belongs to the pool afterwards. It opens no
// connection.
func New(conf *pgxpool.Config, cfg Config) (*Pool, error) {
	cc := conf.ConnConfig
	perHost := cc.ConnectTimeout
	if cfg.Semaphore != nil {
		cc.ConnectTimeout += connectPermitWait // pgx counts that wait as part of connecting
	}
	p := &Pool{
		cfg:            cfg,
		admission:      newAdmission(cfg.Name, cfg.QueueLimit, cfg.QueueWait, 1),
		limiter:        limiter{ceiling: noCeiling},
		connectTimeout: time.Duration(1+len(cc.Fallbacks)) * cc.ConnectTimeout,
	}
	p.clients.pool, p.clients.connectTimeout = p, perHost
	p.clients.claimants, p.clients.sessions = map[*Claimant]struct{}{}, map[int]*ClientSession{}
	p.owner = newOwner()
	p.SetFleet(Fleet{})
	p.rest.created, p.rest.linger = time.Now(), time.AfterFunc(time.Hour, p.closeUnused)
	p.rest.linger.Stop()
	p.slots.budget.Store(int32(cfg.Budget))
	p.admission.growth.usable = p.Usable
	conf.MaxConnLifetimeJitter = connLifetimeJitter
	conf.BeforeConnect, conf.AfterConnect, conf.ShouldPing = p.beforeConnect, p.afterConnect, needsPing
	conf.PrepareConn = isFit
	var err error
	if p.db, err = newPgxPool(conf, maxPoolSize); err != nil {
		return nil, err
	}
	p.SetShare(cfg.Share)
	return p, nil
}

// Reconfigure makes later sessions connect by conf, which comes from Configure and belongs to the pool afterwards. It
// must have the hosts and the timeout that New was given. The open sessions stay.
func (p *Pool) Reconfigure(conf *pgxpool.Config) {
	if p.cfg.Semaphore != nil {
		conf.ConnConfig.ConnectTimeout += connectPermitWait
	}
	p.renewed.Store(conf.ConnConfig)
}

// ConnectTimeout is the longest that opening a connection may take at present, over all hosts of the DSN.
func (p *Pool) ConnectTimeout() time.Duration { return p.cfg.Patience.Of(p.connectTimeout) }

// Held counts the sessions that are idle or in use, the Monitor's included.
func (p *Pool) Held() int {
	s := p.db.Stat()
	return int(s.AcquiredConns() + s.IdleConns())
}

// Usable is Held without the Monitor's own session.
func (p *Pool) Usable() int {
	n := p.Held()
	if p.reserved.Load() {
		n--
	}
	return max(n, 0)
}

// Reset closes the idle sessions, and the others when they are released. A caller that finds the server gone should
// call it before Session.Release, or the next waiter may be given another dead session.
func (p *Pool) Reset() { p.db.Reset() }

// Close waits until all sessions have been released and their connections closed. A broken connection takes up to
// CleanupTimeout.
func (p *Pool) Close() {
	p.db.Close()
	p.closing.wait()
}
