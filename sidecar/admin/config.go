package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// Config says where to listen.
type Config struct {
	Listen string // IP:port; port 0 takes a free one
	Token  string // empty: no changes, and no reads from beyond this machine
	Pprof  bool   // serve /debug/pprof/
	// MetricsToken opens /metrics, and nothing else, to other machines.
	MetricsToken string
}

// Validate checks the configuration by itself. The error never contains a token.
func (c Config) Validate() error {
	if _, err := netip.ParseAddrPort(c.Listen); err != nil {
		return fmt.Errorf("listen is %q: it must be an IP address and a port, such as 127.0.0.1:6381", c.Listen)
	}
	if slices.ContainsFunc([]byte(c.Token+c.MetricsToken), func(b byte) bool { return b <= ' ' || b > '~' }) {
		return errors.New("token must be printable ASCII without spaces")
	}
	return nil
}

// Deps is what the server shows. The functions are called by many goroutines and must not block for long.
type Deps struct {
	Name, Version string // of this sidecar
	Topology      *topology.Holder
	Keyspaces     *keyspace.Set
	Members       func() []Member
	Pools         func() []Pool
	Counts        func() Counts // may take a second
	Ready         func() error  // nil: clients are answered; else why not
	// Change does what an operator asks for, within ctx, and returns once it is committed. Its error is a *BadChangeError, a
	// *topology.Refusal, or says why it could not be done now.
	Change   func(ctx context.Context, c Change) (Changed, error)
	Progress func() Progress
	// RestorePoint makes a consistent restore point on all shards and the catalog, with errors like Change. May be nil.
	RestorePoint func(ctx context.Context, name string) (RestorePoint, error)
	// Status asks all sidecars for their problems. It takes at most about a second, and callers share its answer for a
	// moment. It may be nil.
	Status func(ctx context.Context) Status
	// CacheUsage returns the cache servers that are probed, in the order of the topology. It does no I/O. It may be
	// nil.
	CacheUsage func() []CacheUsage
	// Invalidation tells how changes on the shards are followed. Verify looks at so many entries and compares them with the shards, within ctx.
	Invalidation func() Invalidation
	Verify       func(ctx context.Context, sample int) Verification
	// Latency returns the histogram of all requests since the start, and the number of clients. It may take a second,
	// and it may be nil.
	Latency func() (all Histogram, clients int)
	// Samples asks all live sidecars for their Server.Sample, within ctx. If it is nil, this sidecar stands alone.
	Samples func(ctx context.Context) (answers map[string]Sample, silent []string)
	// Statements asks all live sidecars for the shapes of their SQL statements, within ctx. It may be nil.
	Statements func(ctx context.Context, q StatementQuestion) (answers map[string]Statements, silent []string)
	// Forms asks all live sidecars for the forms of their queries, within ctx. It may be nil.
	Forms func(ctx context.Context) StatementForms
	// Shards is about shards and moves between them.
	Shards Shards
	// Tables is about the placement of tables, and flushes. It may be left empty.
	Tables Tables
	// SQL returns the state of the SQL endpoint, or nil if it is off. It may take a second, and it may be nil.
	SQL func() *SQLEndpoint
	// Balancer may be left empty.
	Balancer Balancer
	// Near may be left empty.
	Near Near
	// Databases asks the cache servers for their databases, within ctx. It may be nil.
	Databases func(ctx context.Context) DatabaseList
	// HotKeys returns the n keys of each kind that were used most lately.
	HotKeys  func(n int) HotKeys
	Gatherer prometheus.Gatherer
	Log      *slog.Logger
}

func (d Deps) validate() error {
	if d.Topology == nil || d.Keyspaces == nil || d.Members == nil || d.Pools == nil || d.Counts == nil || d.Ready == nil || d.Change == nil || d.Progress == nil ||
		d.Invalidation == nil || d.Verify == nil || !d.Shards.complete() || d.HotKeys == nil || d.Gatherer == nil || d.Log == nil {
		return errors.New("admin: Topology, Keyspaces, Members, Pools, Counts, Ready, Change, Progress, Invalidation, Verify, Shards, HotKeys, Gatherer and Log must all be given")
	}
	return nil
}

// MemberList is the answer of /members: the sidecars that this one knows, itself included.
type MemberList struct {
	Members []Member `json:"members"`
}

// Member is one sidecar in the answer of /members.
type Member struct {
	Name    string `json:"name"`
	Addr    string `json:"addr"` // gossip
	Redis   string `json:"redis"`
	Admin   string `json:"admin"`
	Version string `json:"version"`
	Boot    string `json:"boot"`
	Epoch   uint64 `json:"epoch"`
	Digest  string `json:"digest"`
	State   string `json:"state"`
	Self    bool   `json:"self"`
	// Keyspaces is a digest of its keyspaces, which must be the same on all sidecars. Empty: its build sends none.
	Keyspaces string `json:"keyspaces"`
}

// PoolList is the answer of /pools: this sidecar's own connections to the shards.
type PoolList struct {
	Shards []Pool       `json:"shards"`
	SQL    *SQLEndpoint `json:"sql,omitempty"` // nil: the endpoint is off
}

// Pool is one shard in the answer of /pools.
type Pool struct {
	Name         string `json:"name"`
	Budget       int    `json:"budget"` // connections of the whole cluster
	Limit        int    `json:"limit"`  // this sidecar's part of them
	InUse        int    `json:"in_use"`
	Idle         int    `json:"idle"`
	Waiting      int    `json:"waiting"`
	OldestWaitMS int64  `json:"oldest_wait_ms"`
	Served       uint64 `json:"served"`
	Shed         uint64 `json:"shed"`
	State        string `json:"state"` // up or down
	LastError    string `json:"last_error"`
	Diagnosis    string `json:"diagnosis"`  // fine, protecting, budget too small, long transaction, hot key or down
	Refused      uint64 `json:"refused"`    // sessions for which the budget of the whole cluster had no room
	SpareShed    uint64 `json:"spare_shed"` // work that nobody waits for

	SetupError string   `json:"setup_error"` // what an operator must mend in the shard's database, role or DSN
	Pooled     bool     `json:"pooled"`      // the DSN leads to a transaction pooler
	SlotsShort int      `json:"slots_short"` // by how many the sidecars outnumber the connection slots
	Blocker    *Blocker `json:"blocker,omitempty"`

	Replicas []Replica `json:"replicas,omitempty"`
}

// Blocker is the session of a shard's server that others wait for, or else the one with a long transaction.
type Blocker struct {
	PID         int     `json:"pid"`
	User        string  `json:"user"`
	Application string  `json:"application"`
	Seconds     float64 `json:"seconds"` // the age of its transaction
}

// Replica is one standby of a shard in the answer of /pools. It counts statements; all but those that it served went to the primary.
type Replica struct {
	Name      string `json:"name"`
	InUse     int    `json:"in_use"`
	Idle      int    `json:"idle"`
	Served    uint64 `json:"served"`
	Behind    uint64 `json:"behind"`  // it had not replayed enough in time
	Changed   uint64 `json:"changed"` // the view or the owner of a row had changed
	Failed    uint64 `json:"failed"`
	LastError string `json:"last_error"` // why it is not used just now
}
