package rows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/tabletoken"
	"ringside/internal/unfollowed"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Follower invalidates the cached copies of the rows that the shards' write-ahead logs report as changed. It catches
// the writes that bypass the sidecars: psql, migrations, other services.
type Follower struct {
	backend   *Backend
	keyspaces *keyspace.Set
	off       bool // invalidation: off
	followers *cdc.Followers
	usage     *tabletoken.Usage
}

// FollowerConfig says what a Follower follows.
type FollowerConfig struct {
	Sidecar   string // this sidecar's name
	Keyspaces *keyspace.Set
	Off       bool // invalidation: off
	// OwnsShard says why a shard that stores the encoded topology belongs to another cluster.
	OwnsShard func(topology []byte) error
	Usage     *tabletoken.Usage // may be nil
}

// NewFollower returns a Follower without shards; Apply adds them. It commits flushes through topologies.
func NewFollower(
	cfg FollowerConfig, b *Backend, topologies *feed.Feed, reg prometheus.Registerer, log *slog.Logger,
) (*Follower, error) {
	f := &Follower{backend: b, keyspaces: cfg.Keyspaces, off: cfg.Off, usage: cfg.Usage}
	streams := cdc.Config{Sidecar: cfg.Sidecar, Keyspaces: cfg.Keyspaces.Keyspaces(), Polled: true, NoLog: cfg.Off}
	if err := streams.Validate(); err != nil {
		return nil, fmt.Errorf("following changes: %w", err)
	}
	if cfg.Off {
		reg = nil // its metrics are of following the log
	}
	flusher := &Flusher{Backend: b, Update: topologies.Update, Log: log}
	deps := cdc.Deps{Invalidate: f.invalidate, FlushKeyspaces: flusher.flush, Owns: cfg.OwnsShard}
	f.followers = cdc.New(streams, deps, reg, log)
	return f, nil
}

// Streams returns the followers of the shards' write-ahead logs; nil if invalidation is off.
func (f *Follower) Streams() *cdc.Followers {
	if f.off {
		return nil
	}
	return f.followers
}

// Apply makes the Follower follow exactly the shards of t. dsn returns a shard's direct connection string.
func (f *Follower) Apply(t *topology.Topology, dsn func(topology.Shard) string) error {
	var every time.Duration
	tokens := len(t.Results().Tables) > 0
	if !f.off && (tokens || len(f.keyspaces.Keyspaces()) > 0) {
		every = cdc.Config{}.WithDefaults().Look // or the lag that the polls show would exceed its limit
	}
	shards := make([]cdc.Shard, len(t.Shards))
	for i, sh := range t.Shards {
		shards[i] = cdc.Shard{Name: sh.Name, DSN: dsn(sh), Cluster: feed.SlotID(t), Secondary: sh.Name != t.Home()}
		shards[i].Tokens = tokens
		f.backend.Fleet.SetProbe(sh.Name, every, func() *shard.Probe { return f.followers.Probe(sh.Name) })
	}
	return f.followers.Apply(shards)
}

// SetKeyspaces replaces the keyspaces whose tables are followed.
func (f *Follower) SetKeyspaces(all []*keyspace.Keyspace) { f.followers.SetKeyspaces(all) }

// Run follows the shards until ctx ends. If invalidation is off, it reads no log, but still flushes after migrations
// and promotions.
func (f *Follower) Run(ctx context.Context) error { return f.followers.Run(ctx) }

// Degraded reports whether changes of the shard's rows may be noticed late.
func (f *Follower) Degraded(shardName string) bool { return !f.off && f.followers.Degraded(shardName) }

// States returns how each shard is followed. It is empty if invalidation is off. A keyspace that the WAL reader does
// not know is not among those that are left to their ttl, since Backlog withholds its rows.
func (f *Follower) States() []cdc.State {
	states := f.followers.State()
	for i := range states {
		states[i].Left = maps.Clone(states[i].Left)
		maps.DeleteFunc(states[i].Left, func(_, why string) bool { return why == unfollowed.UnknownToReader })
	}
	return states
}

// invalidate implements cdc.Deps.Invalidate. An unreachable cache server is an error, so package cdc delivers the rows
// again until the server is back or the shard has reached a topology without it.
func (f *Follower) invalidate(ctx context.Context, changed []cdc.Key) error {
	t := f.backend.current()
	hasher := ring.NewHasher()
	byShard := map[string][]keyspace.Key{}
	for i := range changed {
		if id, isToken := tabletoken.Parse(changed[i].Text); isToken {
			byShard[changed[i].Shard] = append(byShard[changed[i].Shard], id.Key())
			continue
		}
		var k keyspace.Key
		if isRow, err := f.keyspaces.Match(hasher, changed[i].Text, &k); err != nil || !isRow {
			continue // no key names that row, so it is not cached
		}
		if s := t.RowShard(&k); s != ring.None {
			byShard[t.Shards[s].Name] = append(byShard[t.Shards[s].Name], k)
		}
	}
	var errs []error
	for name, keys := range byShard {
		if _, err := f.backend.Invalidate(ctx, name, keys); err != nil {
			errs = append(errs, err)
			continue
		}
		for _, table := range countersOf(f.usage, t, keys) {
			table.Logged.Add(1)
		}
	}
	return errors.Join(errs...)
}
