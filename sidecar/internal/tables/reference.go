package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/topology"
)

// The time until the next look at the copies of reference tables: as a rule, after a failure, and after a new topology.
var (
	copyPollTurns   = wait.Turns{First: 5 * time.Second, Step: 5 * time.Second, Limit: 30 * time.Second}
	copyRetryTurns  = wait.Turns{First: retryPause, Step: retryPause}
	copyChangeTurns = wait.Turns{First: 100 * time.Millisecond, Step: 100 * time.Millisecond, Limit: 30 * time.Second}
)

// Reference records that tables are to become reference tables, or to have their copies repaired. Otherwise it is like
// Shard.
func (r *Reconciler) Reference(ctx context.Context, tables []string, dryRun bool) (Plan, error) {
	o := order{tables: tables, dryRun: dryRun}
	return r.request(ctx, o, func(t *topology.Topology, surveys []Survey, shards *fitness.Reading) (Plan, error) {
		p, err := planEach(surveys, func(s Survey) (tablePlan, error) { return planReference(t, s, r.keyspacesOf(s)) })
		if err != nil {
			return Plan{}, err
		}
		if err := shards.Referencing(names(p.Tables)); err != nil {
			return Plan{}, err
		}
		notes, err := r.Mover.CheckReferences(ctx, names(p.Tables))
		if err != nil {
			return Plan{}, asRefusal(err)
		}
		p.Notes = append(p.Notes, notes...)
		return p, nil
	})
}

func planReference(t *topology.Topology, s Survey, keyspaces []*keyspace.Keyspace) (tablePlan, error) {
	table := recordOf(t, s, keyspaces)
	switch {
	case table.Step == topology.TableReplicating:
		return tablePlan{Table: table, Notes: []string{"it is being copied already"}}, nil
	case table.Step != "":
		return tablePlan{}, refuse("another change of table %s is under way (%s): see `ringside table list`",
			table.Name, table.Step)
	case table.Kind == topology.ShardedTable:
		return tablePlan{}, refuse("table %s is sharded by %s: give its keyspaces `sharded: false`, and run %s first",
			table.Name, table.Column, DetachCommand(table.Name, "--wait"))
	}
	table.Step, table.Begun, table.Guarded, table.Failure = topology.TableReplicating, t.Epoch+1, false, ""
	p := tablePlan{Table: table, Steps: []string{
		"on each shard, add the triggers that refuse every writer but the SQL port",
	}}
	if len(t.Shards) > 1 {
		p.Steps = append(p.Steps, fmt.Sprintf(
			"give every shard the rows of shard %s; writes of reference tables wait meanwhile", t.Home()))
	}
	for _, ks := range keyspaces {
		p.Notes = append(p.Notes, fmt.Sprintf("keyspace %s can only be read from now on", ks.Name))
	}
	return p, nil
}

// planRelease makes a table a home table at once, so that sidecars stop reading its copies.
func planRelease(t *topology.Topology, table topology.Table) tablePlan {
	if table.Step == topology.TableReleasing {
		return tablePlan{Table: table, Notes: []string{"it is being detached already"}}
	}
	table.Guarded, table.Failure = table.Kind == topology.ReferenceTable, ""
	table.Kind, table.Step, table.Begun = topology.HomeTable, topology.TableReleasing, t.Epoch+1
	rows := keepRowsStep(t)
	if len(t.Shards) > 1 {
		rows = fmt.Sprintf("keep the rows on shard %s, and delete the copies on the other shards", t.Home())
	}
	return tablePlan{Table: table, Steps: []string{"on each shard, remove ringside's triggers", rows}}
}

// releaseRefusal is the function of that name by the home shard's foreign keys.
func (r *Reconciler) releaseRefusal(ctx context.Context, t *topology.Topology, next []topology.Table) (string, error) {
	if !slices.ContainsFunc(next, topology.Table.MayHaveCopies) {
		return "", nil
	}
	links, err := r.Mover.Links(ctx)
	return releaseRefusal(t, links, next), err
}

// releaseRefusal says which foreign key needs the copies that the next records give up; empty: none does.
func releaseRefusal(t *topology.Topology, links []mover.TableLink, next []topology.Table) string {
	for _, k := range links {
		i := slices.IndexFunc(next, func(table topology.Table) bool { return table.Name == k.To })
		from := t.Table(k.From)
		switch {
		case i < 0 || next[i].Step != topology.TableReleasing || from == nil || slices.Contains(names(next), k.From):
		case from.MayHaveCopies() && from.Step != topology.TableReleasing:
			return fmt.Sprintf("reference table %s needs table %s on every shard, for foreign key %s: "+
				"detach both in one command", k.From, k.To, k.Name)
		case from.Kind == topology.ShardedTable && next[i].Guarded && !t.HomeOwnsAll():
			return fmt.Sprintf("the sharded table %s needs table %s on every shard, for foreign key %s: drop the key, "+
				"or give the other shards weight 0 and move everything to shard %s first", k.From, k.To, k.Name, t.Home())
		}
	}
	return ""
}

// release deletes the copies once no sidecar reads them (T7). It checks again what the request was checked for, because
// a move may have run since. Tables that stay reference tables then get back from KeepCopies what they have lost.
func (r *Reconciler) release(ctx context.Context, work *mover.TableWork, group []topology.Table) ([]topology.Table, error) {
	var flush uint64
	var detached []topology.Table
	for _, table := range group {
		if flush = max(flush, table.Flush); table.Guarded {
			detached = append(detached, table)
		}
	}
	reason, err := r.releaseRefusal(ctx, r.Topology.Current(), detached)
	if err != nil {
		return nil, err
	}
	if reason != "" {
		return each.Map(group, func(table topology.Table) topology.Table {
			if table.Guarded {
				table.Kind, table.Step, table.Failure = topology.ReferenceTable, "", reason
			}
			return table
		}), nil
	}
	if err := awaitSwitch(ctx, work, flush); err != nil {
		return nil, err
	}
	return each.Map(group, following), work.Release(ctx, names(group))
}

// KeepCopies gives the shards what they lack of the reference tables, until ctx ends.
func (r *Reconciler) KeepCopies(ctx context.Context) error {
	for failures := 0; ctx.Err() == nil; {
		changed, rank := r.Feed.Inbox.Changed(), r.Rank()
		pause := copyPollTurns.Delay(rank)
		var err error
		if rank < wait.Pollers { // a look at the copies opens sessions beside the budget
			err = r.Mover.KeepCopies(ctx)
		}
		r.noteCopies(err)
		if err == nil {
			failures = 0
		} else if failures++; failures < warnAfter {
			pause = copyRetryTurns.Delay(rank) // a shard that has just been added is set up within moments
		} else if failures == warnAfter {
			r.Log.Warn("a shard lacks its copies of reference tables, or cannot be asked", "error", err)
		}
		if feed.Await(ctx, changed, pause) {
			copyChangeTurns.Wait(ctx, rank)
		}
	}
	return nil
}

// noteCopies keeps the error of a look at the copies if only the operator can cure it. Others have their own reports.
func (r *Registry) noteCopies(err error) {
	var reason *string
	if _, lasting := errors.AsType[*mover.TableError](err); lasting {
		reason = new(strings.ReplaceAll(err.Error(), "\n", "; ")) // a line for each shard
	}
	r.uncopied.Store(reason)
}

// Uncopied says why a shard could not get its copies of reference tables at the last look; empty: nothing hinders it.
func (r *Registry) Uncopied() string {
	if reason := r.uncopied.Load(); reason != nil {
		return *reason
	}
	return ""
}
