package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/topology"
)

const (
	// retryPause is the pause after a step has failed, for the first of the sidecars. Each later one waits that much
	// longer, also before its first attempt, so that a large fleet does not dial the shards all at once.
	retryPause = time.Second
	// registerPause is the time between two attempts to record the tables of keyspaces that are served already.
	registerPause = 5 * time.Second
	// awaitedPause replaces it while a keyspace is refused for the lack of its record.
	awaitedPause = 2 * time.Second
	// viewPoll is how often the home shard is asked whether it has switched.
	viewPoll = 50 * time.Millisecond
)

// Reconciler carries out the changes of tables, the oldest first. Every sidecar runs one, and the shards let one of
// them work at a time. Set the fields before Run.
type Reconciler struct {
	*Registry
	Mover     *mover.Mover
	Inspector *fitness.Inspector
	// Rank returns this sidecar's position among the live ones, from 0.
	Rank func() int
}

// Run works until ctx ends.
func (r *Reconciler) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed, t := r.Feed.Inbox.Changed(), r.Topology.Current()
		if t.ChangingTable() == nil {
			feed.Await(ctx, changed, wait.Period(r.recordUnrecorded(ctx, t)))
			continue
		}
		wait.Turns{Step: retryPause}.Wait(ctx, r.Rank())
		if table := r.Topology.Current().ChangingTable(); table != nil && !r.drive(ctx, *table) {
			_ = wait.Sleep(ctx, retryPause)
		}
	}
	return nil
}

// recordUnrecorded makes up for what the start could not record: a server was down, a table did not exist, or the
// cluster had format 1. It returns the pause until the next attempt.
func (r *Reconciler) recordUnrecorded(ctx context.Context, t *topology.Topology) time.Duration {
	var served, refused []*keyspace.Keyspace
	for _, ks := range r.Keyspaces.Keyspaces() {
		switch {
		case r.Unplaced(t, ks) != nil:
			refused = append(refused, ks)
		case t.Table(ks.Table) == nil:
			served = append(served, ks)
		}
	}
	if err := errors.Join(r.register(ctx, refused, false), r.register(ctx, served, true)); err != nil {
		r.Log.Debug("tables not recorded", "error", err)
	}
	if len(refused) > 0 {
		return awaitedPause
	}
	return registerPause
}

// drive carries a change on until it has ended, and reports whether it has. A failure is noted for operators.
func (r *Reconciler) drive(ctx context.Context, table topology.Table) (ended bool) {
	change := mover.TableChange{Table: table.Name, Column: table.Column, Home: r.Topology.Current().Home(), Begun: table.Begun}
	work, err := r.Mover.BeginTableWork(ctx, change)
	if err == nil {
		err = r.steps(ctx, work)
		work.Close(ctx)
	}
	switch {
	case err == nil, errors.Is(err, errSuperseded):
		return true
	case !errors.Is(err, mover.ErrTableWorkTaken) && ctx.Err() == nil:
		r.Log.Warn("the change of a table waits", "table", table.Name, "error", err)
		r.Mover.NoteWaiting(ctx, change, err.Error())
	}
	return false
}

// errSuperseded says that the record is not the one that a step began with, or that the sessions must be opened anew.
var errSuperseded = errors.New("the table's record has changed")

func (r *Reconciler) steps(ctx context.Context, work *mover.TableWork) error {
	if err := r.checkAlone(ctx); err != nil {
		return err
	}
	for {
		record := r.Topology.Current().Table(work.Table)
		if record == nil || record.Step == "" || record.Begun != work.Begun {
			return nil
		}
		table := *record
		group := together(r.Topology.Current(), table)
		if len(group) == 0 {
			return errSuperseded
		}
		stepCtx, stop := r.while(ctx, group)
		next, err := r.step(stepCtx, work, group)
		superseded := errors.Is(context.Cause(stepCtx), errSuperseded)
		stop()
		refusal, refused := errors.AsType[*mover.TableError](err)
		switch {
		case superseded:
			return errSuperseded
		case refused && cancellable(table.Step):
			r.Log.Warn("the sharding of a table is cancelled", "table", table.Name, "reason", err)
			return r.callOff(ctx, group, refusal.Reason)
		case refused && table.Step == topology.TableReplicating:
			r.Log.Warn("the copying of reference tables is cancelled", "tables", names(group), "reason", err)
			return r.callOff(ctx, group, err.Error())
		case err != nil:
			return err
		}
		if err := r.advance(ctx, group, next); err != nil {
			return err
		}
		// The note of a change that has ended is not shown.
		if slices.ContainsFunc(next, func(now topology.Table) bool { return now.Step != "" }) {
			r.Mover.NoteWaiting(ctx, work.TableChange, "")
		}
		for _, now := range next {
			r.Log.Info("the change of a table has advanced", "table", now.Name, "kind", now.Kind, "step", cmp.Or(now.Step, "done"))
		}
	}
}

// callOff records why a step cannot be carried out. It returns errSuperseded or the error of that.
func (r *Reconciler) callOff(ctx context.Context, group []topology.Table, why string) error {
	next := each.Map(group, func(table topology.Table) topology.Table { return cancelled(table, why) })
	return cmp.Or(r.advance(ctx, group, next), errSuperseded)
}

// checkAlone fails while a move is open, and otherwise makes sure that this sidecar has the latest record and shard
// map. A move that is created later finds the record and cancels itself (T2).
func (r *Reconciler) checkAlone(ctx context.Context) error {
	moving, err := r.Moving(ctx)
	if err != nil {
		return err
	}
	if moving {
		return errors.New("it waits for a move: see `ringside move status`")
	}
	return r.Latest(ctx)
}

// while returns a context that ends with errSuperseded when the change reaches another step, as by a cancellation.
func (r *Reconciler) while(ctx context.Context, group []topology.Table) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for ctx.Err() == nil {
			changed := r.Feed.Inbox.Changed()
			if !sameStep(r.Topology.Current(), group) {
				cancel(errSuperseded)
			}
			feed.Await(ctx, changed, wait.Period(registerPause))
		}
	}()
	return ctx, func() { cancel(nil) }
}

func sameStep(t *topology.Topology, group []topology.Table) bool {
	return !slices.ContainsFunc(group, func(table topology.Table) bool {
		now := t.Table(table.Name)
		return now == nil || now.Step != table.Step || now.Begun != table.Begun
	})
}

// advance replaces the records from by next, unless an operator has cancelled the change meanwhile.
func (r *Reconciler) advance(ctx context.Context, from, next []topology.Table) error {
	_, err := r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		if !sameStep(t, from) {
			return nil, errSuperseded
		}
		return topology.SetTables(t, next...)
	})
	return err
}

// step does the work of the tables' step, and returns the records that follow.
func (r *Reconciler) step(ctx context.Context, work *mover.TableWork, group []topology.Table) ([]topology.Table, error) {
	switch group[0].Step {
	case topology.TableReplicating:
		return each.Map(group, following), work.Replicate(ctx, names(group))
	case topology.TableReleasing:
		return r.release(ctx, work, group)
	}
	next, err := r.stepAlone(ctx, work, group[0])
	return []topology.Table{next}, err
}

// stepAlone is step for the steps that each table takes by itself.
func (r *Reconciler) stepAlone(ctx context.Context, work *mover.TableWork, table topology.Table) (topology.Table, error) {
	var err error
	switch table.Step {
	case topology.TablePreparing:
		var astray bool
		astray, err = work.Prepare(ctx)
		return prepared(table, astray, r.Topology.Current().HomeOwnsAll()), err
	case topology.TableCopying:
		err = work.Copy(ctx)
	case topology.TableCommitting:
		err = work.Commit(ctx)
	case topology.TableSwitching:
		err = awaitSwitch(ctx, work, table.Flush)
	case topology.TableCleaning:
		err = work.Clean(ctx)
	case topology.TableCancelling:
		if !table.Guarded {
			err = work.Detach(ctx)
		}
	case topology.TableDetaching:
		return r.detach(ctx, work, table)
	default:
		err = fmt.Errorf("its step %q is that of a newer build", table.Step)
	}
	return following(table), err
}

// awaitSwitch waits until the home shard has carried out the flush of the given epoch. All confirmations of its earlier
// views have expired by then, and its answers make every sidecar fetch that epoch (T5).
func awaitSwitch(ctx context.Context, work *mover.TableWork, epoch uint64) error {
	for {
		view, err := work.HomeView(ctx)
		if err != nil || view.Epoch >= epoch && view.Phase == shard.Done {
			return err
		}
		_ = wait.Sleep(ctx, viewPoll)
	}
}

// detach checks again what the request was checked for, because a move may have run since.
func (r *Reconciler) detach(ctx context.Context, work *mover.TableWork, table topology.Table) (topology.Table, error) {
	t := r.Topology.Current()
	s, err := r.surveyOne(ctx, t, table.Name)
	if err != nil {
		return table, err
	}
	if reason := detachRefusal(t, table, s, r.keyspacesOf(s)); reason != "" {
		table.Step, table.Failure = "", reason
		return table, nil
	}
	return following(table), work.Detach(ctx)
}
