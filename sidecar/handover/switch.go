package handover

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// This file has the steps of a hand-over in format 2; doc.go has the protocol.

const (
	// After a StopError the copy is tried again after stopPauseMin, and then ever more rarely.
	stopPauseMin = 3 * time.Second
	stopPauseMax = 2 * time.Minute
	// holdFactor times Config.HoldPatience is how long sidecars have to confirm a hold. Commands wait longer in format
	// 2 than in format 1, and a connection that is ended fails those that are under way.
	holdFactor = 4
)

var errEnding = errors.New("the change is being ended")

// copyAndSwitch takes a hand-over from where it is to its end, and stays there until ctx ends.
func (d *driver) copyAndSwitch(ctx context.Context, from *redis.Client) error {
	at, err := d.resume(ctx, from)
	if err == nil && at == topology.Open {
		at, err = d.copyUntilSwitched(ctx, from)
	}
	if err != nil {
		return err
	}
	t := d.c.deps.Current()
	all, err := d.c.destinations(t, d.h)
	if err != nil {
		return err
	}
	if at == topology.Handed {
		err = d.purgeReplicated(ctx, t, from, all)
	} else {
		err = d.discardAll(ctx, all)
	}
	if err != nil {
		return err
	}
	return d.rest(ctx, all)
}

// purgeReplicated is purge between two waits. The first is for a driver of an older build, which switches without the
// replicas. The second keeps the ledgers until no failover of the source can bring its keys back.
func (d *driver) purgeReplicated(
	ctx context.Context, t *topology.Topology, from *redis.Client, all []*destination,
) error {
	failpoint.At(failpoint.KeysSwitched)
	if err := d.awaitReplicas(ctx, primariesOf(all)); err != nil {
		return err
	}
	failpoint.At(failpoint.KeysDeleting)
	if err := d.purge(ctx, t, from, all); err != nil {
		return err
	}
	failpoint.At(failpoint.KeysDeleted)
	return d.awaitReplicas(ctx, primaries{d.h.From: from})
}

// resume finds out how far earlier drivers have come. It returns Open, Handed or Cancelled: a hold whose driver is gone
// cannot go on, since that driver alone knew which keys had changed.
func (d *driver) resume(ctx context.Context, from *redis.Client) (topology.Step, error) {
	at, err := d.mark(ctx, from, topology.Open)
	if err != nil || at >= topology.Handed {
		return at, err
	}
	t := d.c.deps.Current()
	all, err := d.c.destinations(t, d.h)
	sealed := false
	if err == nil {
		sealed, err = anySealed(ctx, all)
	}
	if sealed && at == topology.Held { // the source still has every key, so in doubt the hold is cancelled
		sealed = databasesSealed(ctx, all) && primariesOf(all).replicated(ctx, t, replicaPatience) == nil
	}
	switch {
	case sealed:
		d.announceAll(ctx, all, topology.Handed)
		return d.mark(ctx, from, topology.Handed)
	case at == topology.Held, t.Ending():
		return d.mark(ctx, from, topology.Cancelled)
	}
	return at, err
}

// copyUntilSwitched returns Handed or Cancelled. While keys cannot be carried, the source goes on serving them.
func (d *driver) copyUntilSwitched(ctx context.Context, from *redis.Client) (topology.Step, error) {
	copying, stopCopying := d.untilEnding(ctx)
	defer stopCopying()
	defer d.copying.Store(false)
	d.copying.Store(true)
	err := d.awaitDecision(copying)
	if err == nil {
		err = d.heardOfLater(copying, from)
	}
	for pause := stopPauseMin; err == nil; pause = wait.Backoff(pause, stopPauseMin, stopPauseMax) {
		err = d.attempt(copying, from)
		if cache.IsMissing(err) { // such as an ACL on keys, which no repetition gets past
			err = stop("the keys of %s cannot be carried: %v", d.h.From, err)
		}
		stopped, ok := errors.AsType[*StopError](err)
		if !ok || d.get().Step != topology.Open {
			break
		}
		if was := d.get(); !was.Stopped || was.Err.Error() != stopped.Reason {
			d.c.log.Warn("a hand-over is stopped, and its keys stay where they are: fix the cause, or run `ringside cache cancel`",
				"from", d.h.From, "error", stopped)
		}
		d.c.metrics.failures.Inc()
		d.set(func(p *Progress) { p.Err, p.Stopped = stopped, true })
		if err = nil; wait.Sleep(copying, pause) != nil {
			err = context.Cause(copying)
		}
	}
	switch at := d.get().Step; {
	case at >= topology.Handed:
		return at, nil
	case at == topology.Held, errors.Is(context.Cause(copying), errEnding), errors.Is(err, errConcluded):
		d.c.log.Info("a hand-over is cancelled, and its keys stay where they are", "from", d.h.From, "because", err)
		if at == topology.Open {
			if at, err := d.resume(ctx, from); err != nil || at != topology.Open {
				return at, err
			}
		}
		// Also when this driver is about to stop: commands may be waiting for the marker.
		return d.mark(context.WithoutCancel(ctx), from, topology.Cancelled)
	}
	return topology.Open, err
}

// untilEnding returns a context that also ends when the topology wants its hand-overs ended.
func (d *driver) untilEnding(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			changed := d.c.deps.Changed()
			if d.c.deps.Current().Ending() {
				cancel(errEnding)
			}
			select {
			case <-ctx.Done():
			case <-changed:
			}
		}
	}()
	return ctx, func() { cancel(nil); <-done }
}

// attempt copies the keys, holds commands back, copies what has changed, and switches.
func (d *driver) attempt(ctx context.Context, from *redis.Client) error {
	t := d.c.deps.Current()
	all, err := d.c.destinations(t, d.h)
	switch {
	case err != nil:
		return err
	case t.Ending():
		<-ctx.Done() // in a moment: see untilEnding
		return context.Cause(ctx)
	case d.get().Stopped: // the copies must not fill a server up again and again
		if err := d.c.tryHandovers(ctx, t, []topology.Handover{d.h}, nil); err != nil {
			return err
		}
	}
	if err := d.markOwners(ctx, t); err != nil {
		return err
	}
	if len(t.MovingDatabases(d.h)) > 0 {
		// Tracking is silent on SWAPDB, which only a sidecar that knows of the move refuses.
		if err := d.awaitCallers(ctx, from, topology.Held, d.c.cfg.HearPatience); err != nil {
			return err
		}
	}
	d.set(func(p *Progress) { *p = Progress{From: p.From, Since: p.Since} })
	if err := d.awaitReplicas(ctx, primariesOf(all).and(d.h.From, from)); err != nil {
		return err
	}
	failpoint.At(failpoint.KeysOpen)
	m, err := d.newMirror(ctx, t, from, all)
	if err != nil {
		return err
	}
	defer m.close()
	if err = m.follow(ctx); err == nil {
		err = d.switchOver(ctx, from, m, all)
	}
	if _, stopped := errors.AsType[*StopError](err); stopped && d.get().Step == topology.Open {
		for _, to := range all {
			if err := d.discard(ctx, t, to, m.token); err != nil {
				return err
			}
		}
	}
	return err
}

// awaitCallers returns when no caller keeps the hand-over from going on to a step.
func (d *driver) awaitCallers(
	ctx context.Context, from *redis.Client, next topology.Step, patience time.Duration,
) error {
	hinders := func(caller topology.Caller) bool { return caller.Hinders(d.h, next) }
	return d.c.rollCall(ctx, from, d.h.From, patience, hinders)
}

func (d *driver) switchOver(ctx context.Context, from *redis.Client, m *mirror, all []*destination) error {
	failpoint.At(failpoint.KeysCopied)
	if err := m.awaitReplicas(ctx); err != nil {
		return err
	}
	if err := d.awaitCallers(ctx, from, topology.Held, d.c.cfg.HearPatience); err != nil {
		return err
	}
	if err := m.reclaim(ctx); err != nil {
		return err
	}
	d.copying.Store(false)
	if err := d.advance(ctx, from, topology.Open, topology.Held); err != nil {
		return err
	}
	began := time.Now()
	if err := d.awaitCallers(ctx, from, topology.Handed, holdFactor*d.c.cfg.HoldPatience); err != nil {
		return err
	}
	failpoint.At(failpoint.KeysHeld)
	if err := m.finish(ctx); err != nil {
		return err
	}
	d.announceAll(ctx, all, topology.Handed)
	if err := d.advance(ctx, from, topology.Held, topology.Handed); err != nil {
		return err
	}
	d.c.log.Info("plain keys have changed their owner", "from", d.h.From, "keys", d.get().Carried, "held", time.Since(began))
	return nil
}

// advance takes the source's marker from one step to the next, and from no other: a driver that has stood still must
// not switch a hand-over that was cancelled and forgotten meanwhile.
func (d *driver) advance(ctx context.Context, from *redis.Client, was, next topology.Step) error {
	m, err := d.c.changeMarker(ctx, from, d.h.From, func(m topology.Marker) topology.Marker {
		if at, ok := m.Steps[d.h.Since]; ok && at == was {
			m.Steps[d.h.Since] = next
		}
		return m
	})
	if err != nil {
		return err
	}
	if m.Steps[d.h.Since] != next {
		return errRevoked
	}
	d.reached(next)
	return nil
}

// announce tells the subscribers of a server where, among its messages, the hand-over has come to a step. So they keep
// from their clients the keyspace notifications of copying, discarding and purging, and no others. Without it they
// learn the step from the marker, a little late, so a server that refuses it does not stop the hand-over.
func (d *driver) announce(ctx context.Context, server *redis.Client, step topology.Step) {
	said := topology.Announcement{From: d.h.From, Since: d.h.Since, Step: step}
	if err := server.SPublish(ctx, topology.SwitchChannel, said.String()).Err(); err != nil {
		d.c.log.Debug("a step of a hand-over is not announced", "from", d.h.From, "error", err)
	}
}

func (d *driver) announceAll(ctx context.Context, all []*destination, step topology.Step) {
	for _, to := range present(all) {
		d.announce(ctx, to.client, step)
	}
}

func (d *driver) discardAll(ctx context.Context, all []*destination) error {
	d.announceAll(ctx, all, topology.Cancelled)
	for _, to := range present(all) {
		if _, err := to.setClaim(ctx, claimCancelled, true); err != nil {
			return err
		}
	}
	for _, to := range present(all) {
		if err := d.discard(ctx, d.c.deps.Current(), to, claimCancelled); err != nil {
			return err
		}
	}
	return nil
}

// abandon ends a hand-over whose source was given up. Its copies count if they were sealed; else they may be older than
// what the source had, and are discarded. Every sidecar does this, and all come to the same end, since claims are
// final.
func (d *driver) abandon(ctx context.Context) error {
	all, err := d.c.destinations(d.c.deps.Current(), d.h)
	if err != nil {
		return err
	}
	at := topology.Cancelled
	for _, to := range present(all) {
		now, err := to.setClaim(ctx, claimCancelled, false)
		if err != nil {
			return err
		}
		if now == claimSealed {
			at = topology.Handed
		}
	}
	if at == topology.Cancelled {
		if err := d.discardAll(ctx, all); err != nil {
			return err
		}
	}
	d.reached(at)
	return d.rest(ctx, all)
}

// rest says that the hand-over has come to its end, until the topology drops it.
func (d *driver) rest(ctx context.Context, all []*destination) error {
	for _, to := range present(all) {
		if err := to.close(ctx); err != nil {
			return err
		}
	}
	// A replica that took over with discarded copies would stop the next hand-over of those keys.
	if err := d.awaitReplicas(ctx, primariesOf(all)); err != nil {
		return err
	}
	d.set(func(p *Progress) { p.Done, p.Err, p.Stopped = true, nil, false })
	d.c.metrics.step.WithLabelValues(d.h.From).Set(float64(topology.Handed) + 1)
	for {
		if f := d.c.deps.Carried; f != nil {
			f(d.h)
		}
		if wait.Sleep(ctx, d.c.cfg.Asserting) != nil {
			return ctx.Err()
		}
	}
}
