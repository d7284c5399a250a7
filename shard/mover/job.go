package mover

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/internal/standby"
)

// job is what the steps of one part share: its order, its two sessions, and its time limits. It holds nothing that the
// driver has learned of the rows.
type job struct {
	cfg      Config // but for Block: see block
	deps     Deps
	spec     catalog.Part
	token    uint64
	from, to *side
	standbys *standby.Tracker
	log      *slog.Logger
	met      *metrics
	cancel   atomic.Bool // the operator has asked for it
	block    writeBlock  // the cutOver sets it
	progress
}

// writeBlock is the time in which writers wait for a cut-over. It bounds every statement meanwhile.
type writeBlock struct {
	most       time.Duration // Config.Block, or what Deps.Block has last returned
	since      time.Time     // zero: this driver keeps no writer waiting
	committing bool          // the commit was sent, so it may have been made
}

func (b *writeBlock) active() bool { return !b.since.IsZero() }

// late reports whether writers have been kept waiting for as long as is allowed.
func (b *writeBlock) late() bool { return b.active() && time.Since(b.since) >= b.most }

// limit is how long a statement may take now.
func (b *writeBlock) limit() time.Duration {
	if !b.active() {
		return stepTimeout
	}
	return max(b.most-time.Since(b.since), 10*time.Millisecond)
}

// bounded limits the wait for the answer to a query outside a transaction.
func (j *job) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if j.block.committing { // only the destination knows the outcome
		return context.WithTimeout(ctx, stepTimeout+overdue)
	}
	return context.WithTimeout(ctx, j.block.limit()+overdue)
}

// sessions counts those that the part has had on both shards. After a new one a shard may have restarted, or be another
// server that lacks the last commits.
func (j *job) sessions() int { return j.from.sessions + j.to.sessions }

// viewOf returns what a shard has confirmed lately.
func (j *job) viewOf(name string) shard.View {
	v, asked := j.deps.View(name)
	if time.Since(asked) > 2*j.cfg.ViewTTL {
		return shard.View{}
	}
	return v
}

// onBoth asks both shards at the same time, each for one answer.
func onBoth[T any](ctx context.Context, j *job, ask func(ctx context.Context, s *side) (T, error)) (answers [2]T, err error) {
	ctx, cancel := j.bounded(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		var err error
		answers[1], err = ask(ctx, j.to)
		done <- j.to.blame(err)
	}()
	answers[0], err = ask(ctx, j.from)
	return answers, cmp.Or(j.from.blame(err), <-done)
}
