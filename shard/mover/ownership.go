package mover

import (
	"context"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/shard/internal/ownership"
	"ringside/shard/origin"
)

// OwnershipFaults says where the shards' ownership contradicts the map, or itself. Unlike Verify it reads no rows, and
// opens no session. It fails if a shard cannot be asked.
func (m *Mover) OwnershipFaults(ctx context.Context, fleet *origin.Fleet) ([]string, error) {
	_, faults, err := m.deps.findFaults(ctx, fleet.Ownership)
	return faults.Texts(), err
}

type ownershipReader func(ctx context.Context, name string) (*ownership.Shard, error)

// dialOwnership is an ownershipReader.
func (d Deps) dialOwnership(ctx context.Context, name string) (s *ownership.Shard, err error) {
	err = onShard(ctx, name, d, func(ctx context.Context, conn *pgx.Conn) (err error) {
		s, err = ownership.Read(ctx, conn, name)
		return err
	})
	return s, err
}

// findFaults returns what two readings in a row show, and the last reading.
func (d Deps) findFaults(ctx context.Context, read ownershipReader) (ownership.Cluster, ownership.Faults, error) {
	c, err := d.readCluster(ctx, d.Ring(), read)
	if err != nil {
		return c, ownership.Faults{}, err
	}
	first := c.Faults()
	if first.None() {
		return c, first, nil
	}
	r, err := d.latestRing(ctx)
	if err == nil {
		c, err = d.readCluster(ctx, r, read)
	}
	if err != nil {
		return c, ownership.Faults{}, err
	}
	return c, c.Faults().Lasting(first), nil
}

func (d Deps) readCluster(ctx context.Context, r Ring, read ownershipReader) (ownership.Cluster, error) {
	c := ownership.Cluster{Shards: make([]*ownership.Shard, len(r.Shards)), Owners: r.Owners, Overrides: r.Overrides}
	var group errgroup.Group
	for i, name := range r.Shards {
		group.Go(func() (err error) {
			c.Shards[i], err = read(ctx, name)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return c, err
	}
	journal, err := d.Journal(ctx)
	if err != nil {
		return c, err
	}
	open, err := journal.Parts(ctx, 0, 0) // after the shards: a part is in the journal before they hear of it
	for _, p := range open {
		c.Open = append(c.Open, p.ID)
	}
	return c, err
}

// partFaults names the parts that no driver can end, whose vnodes Verify would take for moving ones.
func (d Deps) partFaults(ctx context.Context) []string {
	_, faults, err := d.findFaults(ctx, d.dialOwnership)
	if err != nil {
		return []string{"not all could be looked at: " + err.Error()}
	}
	return ownership.Faults{Parts: faults.Parts}.Texts()
}
