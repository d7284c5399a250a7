package feed

import (
	"context"
	"errors"

	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// CommitTries is how many attempts an update makes.
const CommitTries = 5

// ErrContended says that another change came first at each attempt of an update. Nothing was committed.
var ErrContended = errors.New("the ring is being changed by others again and again: try again")

// CommitError is the failure of an update's commit, other than a conflict or a refusal. The catalog may have taken the
// change all the same, so the update is not repeated.
type CommitError struct{ error }

func (e CommitError) Unwrap() error { return e.error }

// Change returns the successor of t, or t itself if there is nothing to do. It is called again after each conflict, so
// it must make every check that depends on the topology.
type Change func(t *topology.Topology) (*topology.Topology, error)

// Update commits a change of the current topology, and returns the result. An error of change is returned as it is.
// Without a catalog the result spreads by gossip, where a concurrent change can displace it: see AwaitAgreed.
func (f *Feed) Update(ctx context.Context, change Change) (*topology.Topology, error) {
	return UpdateWith(ctx, f.topology, f.Commit, change)
}

// UpdateAs is Update for the driver of moves. The error is catalog.ErrDeposed if the driver's token is outdated. Writes
// wait for a cut-over, so it makes twice as many attempts.
func (f *Feed) UpdateAs(ctx context.Context, driver uint64, change Change) error {
	commit := func(ctx context.Context, from, next *topology.Topology) error {
		return f.commitAs(ctx, driver, from, next)
	}
	_, err := UpdateWith(ctx, f.topology, commit, change)
	if errors.Is(err, ErrContended) {
		_, err = UpdateWith(ctx, f.topology, commit, change)
	}
	return err
}

// UpdateWith is Feed.Update with another function in the place of Feed.Commit.
func UpdateWith(
	ctx context.Context, held *topology.Holder, commit func(ctx context.Context, from, next *topology.Topology) error,
	change Change,
) (*topology.Topology, error) {
	for range CommitTries {
		t := held.Current()
		next, err := change(t)
		if err != nil || next == t {
			return next, err
		}
		err = commit(ctx, t, next)
		_, refused := errors.AsType[*topology.Refusal](err)
		switch {
		case err == nil:
			return next, nil
		case refused:
			return nil, err
		case !errors.Is(err, catalog.ErrConflict):
			return nil, CommitError{err}
		}
	}
	return nil, ErrContended
}

var errUndecided = &topology.Refusal{
	Reason: "this sidecar does not know its cluster yet: it can use no cache server, and no peer has told it",
}

// Commit is one attempt of Update, for a caller whose decision holds only for the topology from, and whose next pass
// decides anew. It returns catalog.ErrConflict if from has been replaced.
func (f *Feed) Commit(ctx context.Context, from, next *topology.Topology) error {
	return f.commitAs(ctx, 0, from, next)
}

func (f *Feed) commitAs(ctx context.Context, driver uint64, from, next *topology.Topology) error {
	if from.Undecided() {
		return errUndecided
	}
	if f.deps.Catalog != nil {
		if f.deps.History.beyond(from) { // a restored catalog would accept a second topology for the shard's epoch
			f.Refresh(ctx)
			return catalog.ErrConflict
		}
		if err := f.deps.Catalog.swap(ctx, driver, from, next); err != nil {
			if errors.Is(err, catalog.ErrConflict) {
				f.Refresh(ctx)
			}
			return err
		}
		f.Publish(next)
		return nil
	}
	if err := f.deps.CheckFork(ctx, from, next); err != nil {
		return err
	}
	f.publishing.Lock()
	defer f.publishing.Unlock()
	if f.topology.Current() != from {
		return catalog.ErrConflict
	}
	if f.deps.Copies != nil { // under the lock, so that no server gets a topology that then loses to a conflict
		f.deps.Copies.Store(context.WithoutCancel(ctx), from, next)
	}
	if !f.publishLocked(next) {
		return catalog.ErrConflict
	}
	return nil
}
