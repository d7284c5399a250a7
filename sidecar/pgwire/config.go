package pgwire

import (
	"context"
	"crypto/tls"
	"io/fs"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/evloop"
	"ringside/internal/ids"
	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/login"
	"ringside/sidecar/pgwire/internal/results"
	"ringside/sidecar/pgwire/internal/schemas"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/txn"
	"ringside/sidecar/topology"
)

// Config holds the settings of the SQL port. Package config supplies and checks every value.
type Config struct {
	// Listen is the address to accept clients on: IP:port, or unix:/path for a socket file.
	Listen string
	// SocketMode has the permissions of the socket file, if Listen names one.
	SocketMode fs.FileMode
	// Database is the database name that clients ask for to reach the shards.
	Database string

	// Users are the roles that may log in, by name.
	Users map[string]User
	// Certificate is the server's TLS certificate. If it is nil, the port offers no TLS.
	Certificate *tls.Certificate
	// RequireTLS makes the port refuse logins that do not use TLS. Cancel requests are exempt.
	RequireTLS bool

	// Loops is the number of event loops that serve clients. 0 means one.
	Loops int

	// MaxClients bounds the connected clients, including those that are logging in.
	MaxClients int
	// MaxMessage bounds the bytes of one message, of one row of a COPY that is split among shards, and of all named
	// prepared statements of one client together.
	MaxMessage int
	// MaxStatements bounds the named prepared statements of one client, and the named portals of one transaction. It is
	// also for how many of a client's cursors the sidecar remembers the shard.
	MaxStatements int
	// MaxMemory bounds the bytes that all clients together use for messages, parse trees, buffered rows and prepared
	// statements, beyond a small allowance for each client. 0 means no limit.
	MaxMemory int

	// MaxOtherClients bounds the clients that are relayed to other databases on the home shard's server. With 0 they
	// are refused.
	MaxOtherClients int

	// QueueLimit bounds the clients of one event loop that wait for a session on one shard. A client that already holds
	// a session may wait beyond that limit.
	QueueLimit int
	// QueryWait limits each of a statement's waits in the sidecar, such as for a session, for memory or for a migration
	// to commit. It is also how long a statement is retried after conflicts.
	QueryWait time.Duration
	// LockWait limits the lock waits that involve several shards: a wait that looks like a deadlock across shards but
	// cannot be proved to be one, and that of a deferred check in a commit on several shards. Raised to at least a
	// second, it also limits how long a read waits for such commits, and the retries after conflicts under a fixed
	// snapshot. It does not limit ordinary lock waits. 0 means QueryWait.
	LockWait time.Duration
	// IdleTransaction is how long a client may keep its transaction's session waiting, by not sending or by not
	// reading, before it is disconnected. 0 means no limit.
	IdleTransaction time.Duration
	// ViewTTL is how long the sidecar may rely on a shard's answer about which version of the topology is in force
	// there. After that, a statement that depends on the answer has to go to the shard or check with it.
	ViewTTL time.Duration
	// WriteTimeout limits each statement and each pause of a writing transaction, between the sidecar's last checks and
	// its COMMIT. The shard enforces it by aborting the transaction. 0 means a default of some seconds.
	WriteTimeout time.Duration
	// ConsistentReads keeps every read from seeing only a part of a transaction that commits on several shards. Without
	// it, only transactions above READ COMMITTED have that promise.
	ConsistentReads bool

	// ResultTTL is the longest time for which a cached result is kept.
	ResultTTL time.Duration
	// ResultRate bounds the bytes of results that this sidecar stores in the cache per second, averaged over some
	// seconds.
	ResultRate int
	// VerifyRate is the most hits of cached results per second that each event loop runs on the shards anyway, to
	// compare the answers. 0 means none.
	VerifyRate int
}

// Deps are the components that the SQL port uses.
type Deps struct {
	// Topology holds the cluster's present topology: its shards, its tables, and who owns each vnode, which is a hash
	// bucket of keys.
	Topology *topology.Holder
	// Shards gives access to the shards' servers: their sessions, their system catalogs, and the version of the
	// topology that each has last confirmed.
	Shards Shards
	// Rows commits transactions so that the cached rows that they change are invalidated.
	Rows Rows
	// IDs allocates the ids of new rows of sharded tables. It draws them all from the sequences of the home shard, the
	// shard that has the unsharded tables, so that they are unique across shards.
	IDs *ids.Source
	// Keyspaces are the configured keyspaces. Each maps a pattern of Redis keys, such as user:{id:int}, to a table
	// whose rows are cached under those keys.
	Keyspaces *keyspace.Set
	// NewReader returns the Reader by which one event loop reads the cache. New calls it once for each loop, before
	// that loop runs. It may be nil only if no keyspace has sql_reads: cached.
	NewReader func(*evloop.Loop) Reader
	// Results has the parts of the sidecar that the cache of SELECT results uses. No cached result is served if it is
	// nil, or if NewReader does not return a ResultReader.
	Results *ResultServices
	// EndCatalog invalidates all cached results of SELECTs, after DDL has committed. The caller must then wait for
	// r.NotBefore() and run r.Waits() before it acknowledges the DDL, since a sidecar may serve an old result until
	// then. It is nil if no results are cached.
	EndCatalog func(ctx context.Context, r *origin.Report) error
	// GateSQL is ignored. It remains so that code which sets it still compiles.
	GateSQL func(shard string) string
	// PoisonEarly flags cache entries as about to be written, which a commit must otherwise do in a round trip of its
	// own. guess names the rows that a transaction on shard is likely to change. The caller then calls commit in place
	// of Rows.CommitSQL. It calls lift afterwards, or instead, to remove the flags that no commit has taken over.
	// PoisonEarly may be nil.
	PoisonEarly func(ctx context.Context, shard string, guess *origin.Report) (commit txn.EarlyCommit, lift func())
	// ReadCatalogs runs a query of a shard's system catalogs in a session of the sidecar's own, and returns its one
	// bytea value. If it is nil, DDL is not validated before its commit, and the detector of deadlocks across shards
	// cannot see lock waits. Statements that need a sequence to give different values on each shard are then refused,
	// since that cannot be checked.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	// FollowTables updates the topology's records of the tables that a migration has dropped or renamed. vacated maps
	// their former names to their OIDs on the home shard, the shard that has the unsharded tables. If FollowTables is
	// nil, an administrator must update the records.
	FollowTables func(ctx context.Context, vacated map[string]uint32) error
	// Fingerprints returns, by table name, a fingerprint of the definition on a shard of each table whose rows are
	// cached. The sidecar compares them before and after DDL, and flushes the cached rows of the tables that differ. If
	// it is nil, DDL flushes the cached rows only of the tables that it locks in a transaction.
	Fingerprints func(ctx context.Context, shard string) (map[string]string, error)
	// Broadcast gives a message about a migration to Server.Receive on all sidecars, this one included, and waits for
	// those that answer. Nil means that there is no other sidecar.
	Broadcast func(ctx context.Context, message []byte)
	// AskAll gives a question to Server.Answer on all sidecars, this one included, and returns their answers. complete
	// is true if all have answered. Nil means that there is no other sidecar.
	AskAll func(ctx context.Context, question []byte) (answers [][]byte, complete bool)
	// Down returns an error while a shard is known to be down, and otherwise nil. It never blocks. If Down is nil, only
	// a statement's own failure tells of an outage.
	Down func(shard string) error
	// HomeCatalog is where one sidecar publishes the database schema, so that the others learn of migrations. The
	// schema is read from the home shard, the shard that has the unsharded tables. If HomeCatalog and Rank are nil,
	// each sidecar polls that shard itself.
	HomeCatalog schemas.Board
	// Rank returns this sidecar's position, from 0, among the sidecars that have a SQL port. The first ones poll the
	// database schema most often, and publish it for the others in HomeCatalog.
	Rank func() int
	// User looks up a user by name as of the last Reload, and reports whether there is one. New sets it, so callers
	// need not. Any goroutine may call it.
	User func(name string) (User, bool)
	// Load counts statements by the shard keys that they use, so that hot keys can be found and the shards balanced. It
	// may be nil.
	Load Load
	// SlowLog takes the records of slow statements. It may be nil.
	SlowLog SlowLog
	// Descriptors is the budget from which clients borrow their file descriptors. If it is nil, only MaxClients limits
	// the clients.
	Descriptors Descriptors
	// Suspect asks the sidecar to reload the topology, its copy of the cluster's shards and tables. It is called when
	// something suggests that the copy is out of date, such as a statement's conflict or an order to pause for a move.
	Suspect func()
	// Registerer takes the metrics of the SQL port. It may be nil.
	Registerer prometheus.Registerer
	// Log takes the SQL port's log messages, such as those about failed logins and recovered panics.
	Log *slog.Logger
}

// User is a role that clients log in as. The SQL port logs in to the shards as the same role.
type User = login.User

// Descriptors is the budget of file descriptors that the clients of all ports share.
type Descriptors interface {
	// Borrow takes n descriptors from the budget. It reports false, and takes none, if there is no room.
	Borrow(n int) bool
	// Return gives back n descriptors that Borrow has taken.
	Return(n int)
}

// Load counts the requests to the shards, so that hot shard keys can be found and shards can be balanced.
type Load = txn.Load

// SlowLog is the slow log that the Redis port and the SQL port share. Its methods are called on the event loops, and do
// not block.
type SlowLog interface {
	// SlowFrom returns the duration from which a statement counts as slow.
	SlowFrom() time.Duration
	// NoteSlowSQL adds statements to the log. It keeps the slice, so the caller must not reuse that.
	NoteSlowSQL([]sqlstats.Slow)
}

// Rows is what the SQL port needs of the row service, to invalidate the cached rows that a transaction changes.
type Rows interface {
	// PrepareSQL returns the SQL to send to a shard just before the COMMIT of a transaction that may have written. That
	// SQL fires the deferred triggers, limits the time until COMMIT, and names the tables whose changed rows the
	// triggers may not have reported. altered says that the transaction has run DDL or DO.
	PrepareSQL(shard string, altered bool) string
	// CommitSQL commits tx on one shard, and invalidates the cached copies of the rows that it has changed, which r
	// lists. The statements of PrepareSQL must have run in tx. After an error that wraps shard.ErrOutcomeUnknown, tx
	// may be committed. The caller must wait for r.NotBefore() and run r.Waits() before it acknowledges the commit.
	CommitSQL(ctx context.Context, shard string, tx origin.ClientTx, r *origin.Report) error
	// CommitBranches commits a transaction on several shards in two phases, and invalidates the cached rows that its
	// branches, which are its parts on each shard, report as changed. each runs statements in the branches' sessions.
	CommitBranches(ctx context.Context, branches []origin.Branch, each origin.ExecEach) error
	// CommittedSQL invalidates the cached copies of the changed rows that r lists, and commits nothing. It is for a
	// transaction that has already committed on shard, without the statements of PrepareSQL.
	CommittedSQL(ctx context.Context, shard string, r *origin.Report) error
}

// Reader reads rows as the Redis port does: from a cached copy, or else by a load from the shard.
type Reader interface {
	// Read starts to read the row that has key, and gives it to done. Read is called on the event loop, and never
	// blocks. done is called there too, possibly before Read returns. Row.Body is valid only until done returns.
	Read(key *keyspace.Key, done func(rowroute.Row))
}

// ResultReader is a Reader that can look up cached results too.
type ResultReader interface {
	// NewResultLink returns a Link, which finds and stores the results of SELECTs on the cache servers, one statement
	// at a time. The Link reads from lookup which result is wanted, puts the outcome there, and then calls done on the
	// event loop.
	NewResultLink(lookup *resultcache.Lookup, done func()) resultcache.Link
}

// ResultServices are the parts of the sidecar that cached results use.
type ResultServices = results.Services

// Shards is what the SQL port needs of *origin.Fleet.
type Shards interface {
	// Shards of package sqlpool has the method Clients, which gives access to the sessions for SQL clients on a shard.
	sqlpool.Shards
	// Shards of package schema has the methods that read a shard's system catalogs, and tell whether they have changed.
	schema.Shards
	// Confirmation returns the named shard's latest answer about which version of the topology is in force there, with
	// the time at which it was asked.
	Confirmation(name string) *shard.Confirmation
	// UserTypes lists the types of a shard's database that are not built in. Each shard has its own OIDs for them.
	UserTypes(ctx context.Context, shard string) ([]origin.UserType, error)
	// RenewDefaults returns once new sessions get the defaults that roles have on the home shard now, or ctx has ended.
	RenewDefaults(ctx context.Context)
}

// watchedShards adds the methods Down and InDoubt to Shards, as package txn needs. Shards is a released interface, so
// it cannot gain them.
type watchedShards struct {
	// Shards is Deps.Shards, which supplies the shards' sessions and system catalogs.
	Shards
	// down returns an error while a shard is known to be down, and otherwise nil. It is Deps.Down, and may be nil.
	down func(shard string) error
}

// Down returns an error while the shard is known to be down. It returns nil otherwise, and always if Deps.Down is nil.
func (s watchedShards) Down(shard string) error {
	if s.down == nil {
		return nil
	}
	return s.down(shard)
}

// InDoubt reports whether a commit on several shards has been left half done on the shard. It always reports false if
// Deps.Shards has no method InDoubt.
func (s watchedShards) InDoubt(shard string) bool {
	resolver, ok := s.Shards.(interface{ InDoubt(shard string) bool })
	return ok && resolver.InDoubt(shard)
}
