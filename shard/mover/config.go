package mover

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/pgcatalog"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
)

// Config holds the paces and limits of a Mover. The zero value of a field means its default.
type Config struct {
	Holder string // names this sidecar's process; no two may have the same
	// ViewTTL is for how long a shard's view may be relied on; the sidecars' own. Default 1 s.
	ViewTTL time.Duration
	// Lease is for how long a driver that says nothing more is waited for. Default 4 s.
	Lease time.Duration
	// Look is about how often a Mover that does not drive looks whether there is something to do. Default 2 s.
	Look time.Duration
	// Block is for how long the source may take no writes in one attempt at a cut-over. Default 250 ms.
	Block time.Duration
	// Retry is the pause after an attempt that failed; it doubles up to 16 times that. Default 500 ms.
	Retry time.Duration
	// Page is about how long copying one page of rows takes: their number is adapted to it. Default 100 ms.
	Page time.Duration
	// Grace is for how long the source keeps rows that have moved. Default 5 s.
	Grace time.Duration
	// Patience is for how long a source that cannot be reached keeps the destination's view where it is after the commit. Default 30 s.
	Patience time.Duration
	// Preflight bounds the look at the shards before a move. Default 20 s.
	Preflight time.Duration
	// LagLimit is by how many bytes a standby of either shard may lag before copying waits. Default 64 MiB.
	LagLimit int64
	// QueueLimit is how long requests may wait for a connection to either shard before copying waits. Default 100 ms.
	QueueLimit time.Duration
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	duration := func(d *time.Duration, def time.Duration) {
		if *d == 0 {
			*d = def
		}
	}
	duration(&c.ViewTTL, time.Second)
	duration(&c.Lease, 4*time.Second)
	duration(&c.Look, 2*time.Second)
	duration(&c.Block, 250*time.Millisecond)
	duration(&c.Retry, 500*time.Millisecond)
	duration(&c.Page, 100*time.Millisecond)
	duration(&c.Grace, 5*time.Second)
	duration(&c.Patience, 30*time.Second)
	duration(&c.Preflight, 20*time.Second)
	duration(&c.QueueLimit, 100*time.Millisecond)
	c.LagLimit = cmp.Or(c.LagLimit, 64<<20)
	return c
}

// Ring is what a Mover needs to know of the topology that its sidecar acts by.
type Ring struct {
	Epoch uint64
	// Settled: no change of the cache servers is being carried out.
	Settled bool
	Home    string   // the home shard
	Shards  []string // sorted
	Weights []uint32 // of Shards
	Owners  []uint16 // vnode -> index in Shards, or ring.None. Read only
	// Overrides are the shards of shard keys that are not placed by their vnode. Read only.
	Overrides map[string]string
	// References are the reference tables, each as schema.name, unquoted. Read only.
	References []string
	// TransientIndexes says that tables have their vnode indexes only while rows move. Leave it false while an older
	// build may drive a move: that one cannot build them.
	TransientIndexes bool
}

// ownsAny reports whether a shard has a vnode or a shard key.
func (r Ring) ownsAny(name string) bool {
	at := slices.Index(r.Shards, name)
	return at >= 0 && slices.Contains(r.Owners, uint16(at)) ||
		slices.Contains(slices.Collect(maps.Values(r.Overrides)), name)
}

// owner returns the shard of a vnode, empty: none.
func (r Ring) owner(vnode uint16) string {
	if at := r.Owners[vnode]; at != ring.None {
		return r.Shards[at]
	}
	return ""
}

// has reports whether the map, or the overrides, say what a part has come to.
func (r Ring) has(p catalog.NewPart) bool {
	if p.Key != "" {
		at, apart := r.Overrides[p.Key]
		return apart != p.Clear && (p.Clear || at == p.To)
	}
	return !slices.ContainsFunc(p.Vnodes, func(v uint16) bool { return r.owner(v) != p.To })
}

// Deps is what a Mover works with. The functions are called by many goroutines.
type Deps struct {
	Journal func(ctx context.Context) (*catalog.Catalog, error)
	// DSN returns how a shard is reached; false: there is none of that name.
	DSN  func(name string) (string, bool)
	Ring func() Ring
	// Owns is given a database's copy of the topology, if it has one, whenever a session is opened there. After an
	// error the session is not used, and the caller's error wraps an *origin.ForeignShardError. nil: no check.
	Owns func(topology []byte) error
	// Defaults returns the home shard's default settings for a session on a shard, or nil if it needs none. Values are
	// read, checked and compared by them. nil: each shard keeps its own.
	Defaults func(ctx context.Context, name string) (*pgcatalog.Defaults, error)
	// View returns the last view that was confirmed by a shard, and when it was asked for.
	View func(name string) (shard.View, time.Time)
	// Publish makes the shard map give vnodes to a shard, or sets or clears the override of a key, by a topology of the next epoch, if it is not so already. It
	// returns once it is committed, and acted by here; catalog.ErrDeposed when another driver than the one with that token has taken over.
	Publish func(ctx context.Context, driver uint64, p catalog.NewPart) error
	// Use returns how this process uses a shard.
	Use func(name string) Use
	// MaxSize returns how many bytes a shard's database may come to; 0: not known. nil: of none is it known.
	MaxSize func(name string) int64
	// MaxWALRate returns how many bytes of write-ahead log a second copying may cost a shard; 0: any number. nil: likewise.
	MaxWALRate func(name string) int64
	// Block returns the present value of Config.Block, so that it can be raised for a move under way. nil: it is fixed.
	Block func() time.Duration
	// Unfollowed: nobody reads from the shards' logs what others change, nor flushes what is owed for it. The TTL is the bound of what is cached.
	Unfollowed bool
	// Tables returns those of the keyspaces: name or schema.name, unquoted. Each must be attached.
	Tables func() []string
	// Sharded returns every table that must move with the vnodes, read afresh from the catalog. nil: only Tables.
	Sharded func(ctx context.Context) ([]Placement, error)
	// Unmet says what the servers lack for rows to be on several shards. A plan that leaves them so is refused for
	// that. nil: nothing.
	Unmet      func(ctx context.Context) []string
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Placement is a sharded table and its shard key. A table is listed once for each column that is claimed for it, so
// that a keyspace that disagrees with the catalog is noticed.
type Placement struct {
	Table  string // name or schema.name, unquoted
	Column string // unquoted; empty: any
	// Home says the opposite: the table is served from the home shard, so its rows must not move.
	Home bool
}

// Use is how requests use a shard.
type Use struct {
	OldestWait time.Duration // how long the first of them has waited for a connection
	Served     uint64        // how many were given one
	Held       time.Duration // how long they have had them, together
}

func (d Deps) validate() error {
	if d.Journal == nil || d.DSN == nil || d.Ring == nil || d.View == nil || d.Publish == nil || d.Use == nil || d.Registerer == nil || d.Log == nil {
		return errors.New("mover: Journal, DSN, Ring, View, Publish, Use, Registerer and Log must all be given")
	}
	return nil
}
