package operator

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// flushPoll is the longest time between two looks at the shards' views while a flush is carried out.
const flushPoll = 100 * time.Millisecond

// flush puts the cached copies of a keyspace's rows out of reach, and returns when no sidecar can serve them.
// For a cached table it does that to all results.
func (s *Shards) flush(ctx context.Context, name string) (admin.Changed, error) {
	if err := s.requireShards(); err != nil {
		return admin.Changed{}, err
	}
	if s.keyspaces.ByName(name) != nil {
		return s.flushKeyspaces(ctx, name)
	}
	s.feed.Refresh(ctx)
	t := s.topology.Current()
	if len(tables.CachedNamed(t, name)) > 0 {
		return s.commitFlush(ctx, admin.ResultsFlushed, topology.FlushResults)
	}
	names := each.Map(s.keyspaces.Keyspaces(), func(ks *keyspace.Keyspace) string { return ks.Name })
	reason := fmt.Sprintf("there is no keyspace %q (known: %s)", name, cmp.Or(strings.Join(names, ", "), "none"))
	if cached := tables.CachedNames(t); len(cached) > 0 {
		reason += fmt.Sprintf(", and no cached table of that name (known: %s)", admin.FewNames(cached))
	}
	return admin.Changed{}, &topology.Refusal{Unknown: true, Reason: reason}
}

func (s *Shards) flushKeyspaces(ctx context.Context, names ...string) (admin.Changed, error) {
	s.feed.Refresh(ctx)
	return s.commitFlush(ctx, "flushed", func(t *topology.Topology) (*topology.Topology, error) {
		return topology.FlushKeyspaces(t, names...)
	})
}

func (s *Shards) commitFlush(ctx context.Context, state string, flush feed.Change) (admin.Changed, error) {
	t, err := s.Caches.commit(ctx, admin.Change{}, flush)
	if err != nil {
		return admin.Changed{}, err
	}
	for _, sh := range t.Shards {
		if err := s.awaitEpoch(ctx, sh.Name, t.Epoch); err != nil {
			return admin.Changed{}, err
		}
	}
	return admin.Changed{Epoch: t.Epoch, State: state}, nil
}

// awaitEpoch waits until a shard has finished the change of an epoch, which outlasts all confirmations of earlier ones.
func (s *Shards) awaitEpoch(ctx context.Context, name string, epoch uint64) error {
	for {
		changed := s.feed.Inbox.Changed()
		view, _ := s.Fleet.Confirmation(name).View()
		if view.Epoch >= epoch && view.Phase == shard.Done || s.topology.Current().ShardIndex(name) < 0 {
			return nil
		}
		if err := cmp.Or(s.Fleet.Down(name), ctx.Err()); err != nil {
			return fmt.Errorf("the flush is recorded as epoch %d, and shard %s has yet to carry it out: %w", epoch, name, err)
		}
		feed.Await(ctx, changed, flushPoll)
	}
}
