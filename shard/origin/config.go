package origin

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"ringside/internal/pgpool"
	"ringside/internal/schema"
	"ringside/shard/keyspace"
)

// Config holds the limits of a Fleet. The zero value of a field means its default.
type Config struct {
	// ViewTTL is how long a shard's word about its view may be relied on, counted from when it was asked. Every shard is asked
	// more often than every half of it. Default 1 s.
	ViewTTL time.Duration
	// ConnectTimeout bounds one attempt to open a connection, per host that the DSN names. Default 1 s.
	ConnectTimeout time.Duration
	// LoadTimeout is the server's time limit for one load. The caller waits at most Grace longer. Default 2 s.
	LoadTimeout time.Duration
	// WriteTimeout is the server's time limit for the statement of one write, and for the pause before its COMMIT. The caller waits
	// for the whole transaction at most Grace longer than it. Default 3 s.
	WriteTimeout time.Duration
	// LockTimeout is how long a statement of a load or write may wait for one lock that somebody else's transaction holds; the time limit of the
	// statement goes on meanwhile. Default 1 s.
	LockTimeout time.Duration
	// QueueLimit is how many requests may wait for a connection to one shard; one more is refused. Default 1024.
	QueueLimit int
	// QueueWait is how long one of them waits before it is refused. It must be below the caller's own deadline. Default 500 ms.
	QueueWait time.Duration
	// AdminTimeout bounds Install, Advance, Topology and CheckTable, and the first attempt of a reading of the system
	// catalogs. Default 15 s.
	AdminTimeout time.Duration
	// ApplicationName is what the shard's pg_stat_activity shows. Default "ringside".
	ApplicationName string
	// Keyspaces are those that are served. With them the Fleet knows which keyspaces share a table. May be nil.
	Keyspaces *keyspace.Set
	// ShardKeys decides between keyspaces that give one table different shard keys. May be nil.
	ShardKeys ShardKeys
	// Layout decides on which shards triggers are judged. May be nil.
	Layout Layout
	// Home returns the name of the home shard, whose defaults the sessions on all other servers get. SQLUsers returns the
	// roles that have sessions besides that of the DSNs. Neither may block. Both are nil if each server keeps its own.
	Home     func() string
	SQLUsers func() []pgpool.Login

	grace time.Duration // Grace, unless a test needs the server's answer however busy the machine is

	watcher *schema.Watcher // New sets it: the one that Layout lends, or else the Fleet's own
}

// Grace is how much longer than the server's own time limit a caller waits, so that the server ends the statement and the
// connection lives.
const Grace = 250 * time.Millisecond

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	c.ViewTTL = cmp.Or(c.ViewTTL, time.Second)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, time.Second)
	c.LoadTimeout = cmp.Or(c.LoadTimeout, 2*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 3*time.Second)
	c.LockTimeout = cmp.Or(c.LockTimeout, time.Second)
	c.QueueWait = cmp.Or(c.QueueWait, 500*time.Millisecond)
	c.AdminTimeout = cmp.Or(c.AdminTimeout, 15*time.Second)
	c.grace = cmp.Or(c.grace, Grace)
	c.QueueLimit = cmp.Or(c.QueueLimit, 1024)
	c.ApplicationName = cmp.Or(c.ApplicationName, "ringside")
	return c
}

// Validate reports every field whose value cannot work. Zero fields count as their defaults.
func (c Config) Validate() error {
	c = c.WithDefaults()
	var errs []error
	atLeast := func(name string, d, least time.Duration) {
		if d < least {
			errs = append(errs, fmt.Errorf("%s is %v, must be at least %v", name, d, least))
		}
	}
	atLeast("view_ttl", c.ViewTTL, 100*time.Millisecond)
	atLeast("connect_timeout", c.ConnectTimeout, 50*time.Millisecond)
	atLeast("load_timeout", c.LoadTimeout, 50*time.Millisecond)
	atLeast("write_timeout", c.WriteTimeout, 50*time.Millisecond)
	atLeast("lock_timeout", c.LockTimeout, 10*time.Millisecond)
	atLeast("queue_wait", c.QueueWait, time.Millisecond)
	atLeast("admin_timeout", c.AdminTimeout, time.Second)
	if c.QueueLimit < 1 {
		errs = append(errs, fmt.Errorf("queue_limit is %d, must be at least 1", c.QueueLimit))
	}
	return errors.Join(errs...)
}

// WriteBound is the longest time after a call of Write in which its transaction can still begin to commit, also when the
// process is stopped at the worst moment: waiting, the fence, the statement, and the idle transaction that the shard then ends.
// A poison must outlive it (promise P3).
func (c Config) WriteBound() time.Duration {
	c = c.WithDefaults()
	return c.QueueWait + c.WriteTimeout + c.grace + c.LoadTimeout + 2*c.WriteTimeout
}

// loadLimit and writeLimit are how long this side waits for a load and for a write, connecting included.
func (c Config) loadLimit() time.Duration  { return c.LoadTimeout + c.grace }
func (c Config) writeLimit() time.Duration { return c.WriteTimeout + c.grace }

// ShardConfig names one shard and says how to reach it.
type ShardConfig struct {
	Name string
	// DSN is a PostgreSQL connection string, URI or key=value. It may hold a password and is never printed.
	DSN string
	// DirectDSN is how SQL clients' sessions reach the server, where DSN names a transaction pooler. Empty: by DSN.
	DirectDSN string
	// MaxConnections is the budget of the whole cluster for this shard. Doors of them are kept for sessions that are being opened; the rest, Seats, is the
	// upper end of what SetLimit may grant.
	MaxConnections int
	// Replicas are connection strings of physical standbys, which answer loads while they keep up. Each has a budget of MaxConnections too.
	Replicas []string

	standby bool // this is one of those
}

// replica is how the i-th replica is reached.
func (s ShardConfig) replica(i int) ShardConfig {
	return ShardConfig{Name: fmt.Sprintf("%s/replica%d", s.Name, i+1), DSN: s.Replicas[i], MaxConnections: s.MaxConnections, standby: true}
}

// role is what the server is called in the log.
func (s ShardConfig) role() string {
	if s.standby {
		return "replica"
	}
	return "shard"
}

// Validate reports what is wrong with s, naming the shard and printing no secret. It does not touch the network.
func (s ShardConfig) Validate() error {
	if s.Name == "" {
		return errors.New("a shard has no name")
	}
	if s.MaxConnections < 1 {
		return fmt.Errorf("shard %q: max_connections is %d, must be at least 1", s.Name, s.MaxConnections)
	}
	err := s.checkDSN()
	if err == nil && s.DirectDSN != "" {
		err = ShardConfig{Name: s.Name, DSN: s.DirectDSN}.checkDSN()
	}
	for i := 0; err == nil && i < len(s.Replicas); i++ {
		err = s.replica(i).checkDSN()
	}
	return err
}

func (s ShardConfig) checkDSN() error {
	if err := pgpool.CheckDSN(s.DSN); err != nil {
		return fmt.Errorf("shard %q: %w", s.Name, err)
	}
	return nil
}
