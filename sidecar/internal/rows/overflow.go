package rows

import (
	"context"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/shard/origin"
)

// An outbox refuses no write, so it grows while a cache server is unreachable and is not voted down. Every confirmation
// of the shard's view reads all of it. A flush therefore takes the place of its rows when they have become too many.

const (
	// overflowAfter is how long an outbox may exceed origin.OutboxLimit. A vote usually comes sooner, and costs no
	// copies on other servers.
	overflowAfter = 20 * time.Second
	// overflowBatch is the most rows that one flush replaces.
	overflowBatch = 64 * origin.OutboxLimit
)

// work carries out a batch of a shard's pending invalidations. If that fails and the outbox overflows, it flushes.
func (o *Outbox) work(ctx context.Context, name string) batchResult {
	b := o.batch(ctx, name)
	if b.err == nil {
		return b
	}
	for _, p := range o.backend.Fleet.Pools() {
		if p.Name == name && p.Outbox > origin.OutboxLimit && p.OldestRow >= overflowAfter+o.minAge() {
			b.err = o.replaceByFlush(ctx, name)
		}
	}
	return b
}

// replaceByFlush flushes a shard's rows, and removes from its outbox those that were committed before the flush. A row
// that is written again meanwhile gets another id, and stays.
func (o *Outbox) replaceByFlush(ctx context.Context, name string) error {
	before := o.backend.current()
	pending, err := o.backend.Fleet.Outbox(ctx, name, 0, overflowBatch)
	if err != nil || len(pending) <= origin.OutboxLimit { // another sidecar may have been first
		return err
	}
	if err := o.Flusher.flush(ctx, name, nil, origin.ErrOutboxFull.Error()); err != nil {
		return err
	}
	if err := o.backend.awaitFlush(ctx, name, before); err != nil {
		return err
	}
	ids := each.Map(pending, func(p origin.Remembered) int64 { return p.ID })
	for some := range slices.Chunk(ids, origin.OutboxLimit) {
		if err := o.backend.Fleet.Settled(ctx, name, some); err != nil {
			return err
		}
		o.met.cleaned.Add(float64(len(some)))
	}
	o.backend.Fleet.Poke(name)
	return nil
}
