package operator

import (
	"context"
	"fmt"
	"strings"

	"ringside/internal/each"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
)

// inspectOwnership compares the shards' owners with the map. A shard or a catalog that cannot be asked is a problem of
// its own.
func (o *Overseer) inspectOwnership() (f findings) {
	r := o.reporter
	if r.Shards.requireShards() != nil || r.Catalog.Failure() != nil {
		return f
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*feed.Timeout)
	defer cancel()
	if faults, _ := r.Shards.mover.OwnershipFaults(ctx, r.Fleet); len(faults) > 0 {
		f.add(admin.Problem{
			Kind: admin.OwnershipBroken, What: "the shards do not own what the shard map says",
			Detail: strings.Join(faults, "; "), Cure: "run `ringside move verify --repair`",
		})
	}
	return f
}

func (s *Shards) repair(ctx context.Context) (admin.Repaired, error) {
	if err := s.requireShards(); err != nil {
		return admin.Repaired{}, err
	}
	done, err := s.mover.Repair(ctx, s.flushAll)
	if err != nil {
		return admin.Repaired{}, fmt.Errorf("the repair has not ended, and can be repeated: %w", err)
	}
	return admin.Repaired{Repaired: append([]string{}, done...)}, nil
}

func (s *Shards) flushAll(ctx context.Context) error {
	names := each.Map(s.keyspaces.Keyspaces(), func(ks *keyspace.Keyspace) string { return ks.Name })
	if len(names) == 0 {
		return nil
	}
	_, err := s.flushKeyspaces(ctx, names...)
	return err
}
