package sqlstats

import (
	"cmp"
	"net"
	"slices"
	"time"
)

// Snapshot is the state of the SQL endpoint at one moment. It has no password and no statement's text.
type Snapshot struct {
	At     time.Time
	Total  Counts // since the start
	Recent Recent
	Shards []string // those of the topology
	Users  []User   // those of the configuration, and removed ones that still have clients, by name
	Pools  []Pool   // by shard and user

	SessionLimit int            // how many sessions the endpoint may have at present, on all shards together
	Limits       map[string]int // the same by shard
	Memory       int            // bytes that statements have reserved

	Policies []Policy

	// The connections are listed only on request, since they may be many.
	Clients, Sessions []Connection
}

// Policy is a row security policy that needs rows of other shards.
type Policy struct{ Name, Fault string }

// Counts only grow.
type Counts struct {
	Transactions, Queries uint64
	Received, Sent        uint64 // bytes from and to clients

	TransactionTime, QueryTime time.Duration
	WaitTime                   time.Duration // for a session

	Retries             uint64 // statements repeated at a key's new shard
	Conflicts           uint64 // SQLSTATE 40001
	Unsupported         uint64 // SQLSTATE 0A000
	Overloaded          uint64 // SQLSTATE 53300, for want of a session
	UnknownOutcomes     uint64 // SQLSTATE 08007
	IdleTimeouts        uint64 // clients that idled in a transaction for too long
	Cancels             uint64
	PlanHits            uint64
	PlanMisses          uint64
	InvalidatingCommits uint64
	WritingCommits      uint64
	PlainCommits        uint64 // those of them that have gone the short way
	FencedStatements    uint64 // that a transaction's fence has spared their ownership check, on each shard
	CachedReads         uint64 // queries answered through the row cache, whether it hit or missed
	RowHits, RowMisses  uint64 // lookups in the row cache, which the proxy counts too
	RefusedClients      uint64 // over max_clients
	FailedLogins        uint64

	ResultHits, ResultNearHits, ResultMisses uint64 // near hits are hits too
	ResultBytes                              uint64 // stored
	ResultsVerified, ResultsStale            uint64
	ResultFaults                             uint64 // failed readings of a profile or of the catalogs

	ReplicaReads [ReplicaOutcomes]uint64

	Statements Statements
}

// CacheShare returns how many requests the cache has answered, and of how many. A request is a SQL statement of any
// kind, or a row that the Redis port has read. rowHits and rowMisses are the proxy's, which include those of c.
func (c *Counts) CacheShare(rowHits, rowMisses uint64) (answered, all uint64) {
	// The proxy's counts lack an event loop that is late, so they can be the lower ones.
	redisHits := rowHits - min(rowHits, c.RowHits)
	redisMisses := rowMisses - min(rowMisses, c.RowMisses)
	return c.Statements.ByRoute[Cache].calls() + redisHits, c.Statements.Calls() + redisHits + redisMisses
}

// User is the clients of one user.
type User struct {
	Name        string
	SessionMode bool
	Clients     int // the waiting ones included
	Waiting     int // for a session
}

// Pool is the sessions of one user on one shard.
type Pool struct {
	Shard, User string
	InUse       int
	Kept        int // of those in use: the ones that stay with their client between transactions
	Idle        int
	Opening     int
	Waiting     int // clients
	OldestWait  time.Duration
	Refusal     string // why the shard has lately refused the user's login; empty: it has not
	Fails       bool   // the last login was recent, and has failed for another cause than a lack of room
}

// Connection is a client, or a session on a shard.
type Connection struct {
	ID            uint32 // of a client, its process id as the endpoint has told it; of a session, that on the server
	User          string
	Shard         string   // of a session
	Remote, Local net.Addr // nil: unknown
	Connected     time.Time
	Used          time.Time // of a client, its last request
	WaitingSince  time.Time // zero unless a client waits for a session
	TLS           bool
	Application   string
	Client        *uint32 // the ID of the client that a session serves; nil: it is idle
}

// SortConnections puts the oldest connections first.
func (s Snapshot) SortConnections() {
	byAge := func(a, b Connection) int { return cmp.Or(a.Connected.Compare(b.Connected), cmp.Compare(a.ID, b.ID)) }
	slices.SortFunc(s.Clients, byAge)
	slices.SortFunc(s.Sessions, byAge)
}

// CountClients returns the number of clients, and of those among them that wait for a session.
func (s Snapshot) CountClients() (all, waiting int) {
	for _, u := range s.Users {
		all, waiting = all+u.Clients, waiting+u.Waiting
	}
	return all, waiting
}

// Sum adds up the pools that match. Its OldestWait is the longest of them.
func (s Snapshot) Sum(match func(Pool) bool) Pool {
	var sum Pool
	for _, p := range s.Pools {
		if match(p) {
			sum.InUse += p.InUse
			sum.Kept += p.Kept
			sum.Idle += p.Idle
			sum.Opening += p.Opening
			sum.Waiting += p.Waiting
			sum.OldestWait = max(sum.OldestWait, p.OldestWait)
		}
	}
	return sum
}

// AllPools matches every pool.
func AllPools(Pool) bool { return true }
