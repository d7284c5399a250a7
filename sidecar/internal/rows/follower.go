package rows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// invalidation does what is to be done about rows that others have changed on their shards: psql, migrations, other services.
type Follower struct {
	backend   *Backend
	feed      *feed.Feed
	keyspaces *keyspace.Set
	log       *slog.Logger
	followers *cdc.Followers // nil: the configuration says off
}

// degradedTTL is how long rows of a shard are cached whose changes may be heard of late.
const degradedTTL = time.Second

// FollowerConfig says what a Follower follows.
type FollowerConfig struct {
	Sidecar   string // its name
	Keyspaces *keyspace.Set
	Off       bool // invalidation: off
	// OwnsShard says why a shard that stores the encoded topology belongs to another cluster.
	OwnsShard func(topology []byte) error
}

// NewFollower returns a Follower without shards; Apply adds them. It commits flushes through topologies.
func NewFollower(cfg FollowerConfig, b *Backend, topologies *feed.Feed, reg prometheus.Registerer, log *slog.Logger) (*Follower, error) {
	f := &Follower{backend: b, feed: topologies, keyspaces: cfg.Keyspaces, log: log}
	if cfg.Off {
		return f, nil
	}
	streams := cdc.Config{Sidecar: cfg.Sidecar, Keyspaces: cfg.Keyspaces.Keyspaces()}
	if err := streams.Validate(); err != nil {
		return nil, fmt.Errorf("following changes: %w", err)
	}
	f.followers = cdc.New(streams, cdc.Deps{Invalidate: f.invalidate, Flush: f.flush, Owns: cfg.OwnsShard}, reg, log)
	return f, nil
}

// Streams returns the followers of the shards' write-ahead logs; nil if invalidation is off.
func (f *Follower) Streams() *cdc.Followers { return f.followers }

// apply makes the followed shards those of a topology.
func (f *Follower) Apply(t *topology.Topology, dsn func(topology.Shard) string) error {
	if f.followers == nil || len(f.keyspaces.Keyspaces()) == 0 {
		return nil
	}
	shards := make([]cdc.Shard, len(t.Shards))
	for i, sh := range t.Shards {
		shards[i] = cdc.Shard{Name: sh.Name, DSN: dsn(sh), Cluster: feed.SlotID(t)}
	}
	return f.followers.Apply(shards)
}

// setKeyspaces has the changes of other tables followed too.
func (f *Follower) SetKeyspaces(all []*keyspace.Keyspace) {
	if f.followers != nil {
		f.followers.SetKeyspaces(all)
	}
}

// run follows until ctx ends.
func (f *Follower) Run(ctx context.Context) error {
	if f.followers == nil {
		return nil
	}
	return f.followers.Run(ctx)
}

// degraded reports whether changes of the shard's rows may be heard of late.
func (f *Follower) Degraded(shardName string) bool {
	return f.followers != nil && f.followers.Degraded(shardName)
}

// invalidate implements cdc.Deps. A cache server that cannot be reached is an error, and so the rows come again: until it can, or the shard has
// come to a topology that does without it.
func (f *Follower) invalidate(ctx context.Context, changed []cdc.Key) error {
	t := f.backend.current()
	hasher := ring.NewHasher()
	byShard := map[string][]keyspace.Key{}
	for i := range changed {
		var k keyspace.Key
		if isRow, err := f.keyspaces.Match(hasher, changed[i].Text, &k); err != nil || !isRow {
			continue // no key names that row, so it is not cached
		}
		if s := t.ShardOf(k.ShardKey, k.ShardVnode); s != ring.None {
			byShard[t.Shards[s].Name] = append(byShard[t.Shards[s].Name], k)
		}
	}
	var errs []error
	for name, keys := range byShard {
		_, err := f.backend.Invalidate(ctx, name, keys)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// flush implements cdc.Deps: it raises the flush generation of the shard's vnodes, of all keyspaces. Once that is committed, the keepers carry it
// out, whoever lives. A change that nobody can have filled an entry under yet serves for another flush too.
func (f *Follower) flush(ctx context.Context, name, keyspaceName, why string) error {
	for range feed.CommitTries {
		view, _, err := f.backend.History.View(ctx, name)
		if err != nil {
			return err
		}
		t := f.backend.current()
		if covers(t, name, view) {
			f.log.Info("what is cached of a shard's rows is to be flushed once more, which the change under way does", "shard", name, "reason", why)
			return nil
		}
		next, err := topology.RaiseFlush(t, name)
		if err != nil {
			return err
		}
		switch err = f.feed.Commit(ctx, t, next); {
		case err == nil:
			f.log.Warn("what is cached of a shard's rows is flushed", "shard", name, "keyspace", keyspaceName, "reason", why, "epoch", next.Epoch)
			return nil
		case !errors.Is(err, catalog.ErrConflict):
			return err
		}
	}
	return errors.New("the ring is being changed by others again and again")
}

// covers decides whether t flushes the shard in a way that serves for changes made until now: the shard, whose view was asked for after them,
// has not come to a phase yet in which entries are filled under the names that t gives them.
func covers(t *topology.Topology, name string, view shard.View) bool {
	held := t.Holding(name)
	for _, vnode := range held {
		if at := t.Flush(vnode); at < view.Epoch || at == view.Epoch && view.Phase != shard.Preparing {
			return false
		}
	}
	return len(held) > 0
}
