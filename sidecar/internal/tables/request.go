package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/shard/catalog"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Plan is what an operator's request comes to.
type Plan struct {
	Table topology.Table // the record that it commits
	Rows  int64          // as estimated
	Steps []string       // what is done, in order
	Notes []string
	Epoch uint64 // that has the record; with a dry run, the present one
}

func refuse(format string, args ...any) error {
	return &topology.Refusal{Reason: fmt.Sprintf(format, args...)}
}

// Shard records that a table is to be sharded by a column, unless dryRun is set. The error may be a *topology.Refusal.
func (r *Reconciler) Shard(ctx context.Context, name, column string, dryRun bool) (Plan, error) {
	return r.request(ctx, name, column, dryRun, func(t *topology.Topology, s Survey) (Plan, error) {
		if s.Name == "" {
			return Plan{}, &topology.Refusal{Unknown: true, Reason: fmt.Sprintf("shard %s has no table %s", t.Home(), name)}
		}
		err := r.Mover.CheckTable(ctx, s.Name, column)
		if _, refused := errors.AsType[*mover.TableError](err); refused {
			return Plan{}, refuse("%v", err)
		}
		if err != nil {
			return Plan{}, err
		}
		if err := r.checkPartitions(ctx, t, s); err != nil {
			return Plan{}, err
		}
		return planShard(t, s, column, r.keyspacesOf(s))
	})
}

// Detach records that a table is to become a home table, or that its sharding is cancelled. Otherwise it is like Shard.
func (r *Reconciler) Detach(ctx context.Context, name string, dryRun bool) (Plan, error) {
	return r.request(ctx, name, "", dryRun, func(t *topology.Topology, s Survey) (Plan, error) {
		if record := t.Table(name); s.Name == "" && record != nil { // the table was dropped or renamed
			s.Name, s.Visible = record.Name, record.Visible
		}
		if s.Name == "" {
			return Plan{}, &topology.Refusal{Unknown: true, Reason: fmt.Sprintf("shard %s has no table %s", t.Home(), name)}
		}
		return planDetach(t, s, r.keyspacesOf(s))
	})
}

func (r *Reconciler) request(
	ctx context.Context, name, column string, dryRun bool, plan func(*topology.Topology, Survey) (Plan, error),
) (Plan, error) {
	r.Feed.Refresh(ctx)
	for range feed.CommitTries {
		t := r.Topology.Current()
		if err := t.RecordsTables(); err != nil {
			return Plan{}, err
		}
		if moving, err := r.Moving(ctx); err != nil {
			return Plan{}, err
		} else if moving {
			return Plan{}, refuse("a move is under way: wait until it has ended, or cancel it")
		}
		s, err := r.surveyOne(ctx, t, name, column)
		if err != nil {
			return Plan{}, err
		}
		p, err := plan(t, s)
		if p.Rows = s.Estimate; err == nil && !dryRun {
			err = r.commit(ctx, t, p.Table)
		}
		if !errors.Is(err, catalog.ErrConflict) {
			p.Epoch = r.Topology.Current().Epoch
			return p, err
		}
	}
	return Plan{}, errBusy
}

// surveyOne is Survey for one table, and needs the answers of all shards.
func (r *Registry) surveyOne(ctx context.Context, t *topology.Topology, name, column string) (Survey, error) {
	surveys, err := r.Survey(ctx, t, []origin.TableQuery{{Table: name, Sample: column}})
	if err != nil {
		return Survey{}, err
	}
	return surveys[0], surveys[0].Err
}

// keyspacesOf returns this sidecar's keyspaces of a table.
func (r *Registry) keyspacesOf(s Survey) []*keyspace.Keyspace {
	return KeyspacesOf(r.Keyspaces, s.Name, s.Visible)
}

// KeyspacesOf returns the keyspaces of a table. visible says that they may name it without its schema.
func KeyspacesOf(set *keyspace.Set, table string, visible bool) []*keyspace.Keyspace {
	_, bare, _ := strings.Cut(table, ".")
	return slices.DeleteFunc(slices.Clone(set.Keyspaces()), func(ks *keyspace.Keyspace) bool {
		return ks.Table != table && (!visible || ks.Table != bare)
	})
}

// checkPartitions refuses to shard a table of which a partition is served from the home shard.
// The partition has a record of its own, which would not follow.
func (r *Reconciler) checkPartitions(ctx context.Context, t *topology.Topology, s Survey) error {
	var queries []origin.TableQuery
	for _, ks := range r.Keyspaces.Keyspaces() {
		if t.OnHome(ks) {
			queries = append(queries, origin.TableQuery{Table: ks.Table})
		}
	}
	if len(queries) == 0 {
		return nil
	}
	surveys, err := r.Survey(ctx, t, queries)
	for _, other := range surveys {
		if other.Root == s.Name && other.Name != s.Name {
			return refuse("partition %s is a home table that has a keyspace: give the keyspace table %s instead", other.Name, s.Name)
		}
	}
	return err
}

// Implied returns what stands for the record of a table that has none. guardedBy is the shard key of its guard, if any.
func Implied(name string, visible bool, guardedBy string, keyspaces *keyspace.Set) topology.Table {
	return implied(name, visible, guardedBy, KeyspacesOf(keyspaces, name, visible))
}

func implied(name string, visible bool, column string, keyspaces []*keyspace.Keyspace) topology.Table {
	if column == "" && len(keyspaces) > 0 {
		column = keyspaces[0].ShardBy
	}
	if column == "" {
		return topology.Table{Name: name, Visible: visible, Kind: topology.HomeTable}
	}
	return topology.Table{Name: name, Visible: visible, Kind: topology.ShardedTable, Column: column}
}

func recordOf(t *topology.Topology, s Survey, keyspaces []*keyspace.Keyspace) topology.Table {
	record := t.Table(s.Name)
	if record == nil {
		return implied(s.Name, s.Visible, s.GuardedBy, keyspaces)
	}
	table := *record
	table.Visible = s.Visible
	return table
}

func planShard(t *topology.Topology, s Survey, column string, keyspaces []*keyspace.Keyspace) (Plan, error) {
	table := recordOf(t, s, keyspaces)
	for _, ks := range keyspaces {
		if ks.ShardBy != column {
			return Plan{}, refuse("keyspace %s finds the shard of a row by %s, not by %s: give its pattern the field %[3]s, "+
				"name that in shard_by, and restart the sidecars", ks.Name, ks.ShardBy, column)
		}
	}
	otherColumn := table.Kind == topology.ShardedTable && table.Column != column && slices.Contains(s.Columns, table.Column)
	switch {
	case table.Step != "" && table.Column == column && table.Step != topology.TableCancelling && table.Step != topology.TableDetaching:
		return Plan{Table: table, Notes: []string{"it is being sharded already"}}, nil
	case table.Step != "":
		return Plan{}, refuse("another change of table %s is under way (%s): see `ringside table list`", table.Name, table.Step)
	case otherColumn && !s.onlyOnHome():
		return Plan{}, refuse("table %s is sharded by %s, and shard %s has rows of it: move them to shard %s first",
			table.Name, table.Column, s.Elsewhere[0], t.Home())
	case s.Astray && len(s.ForeignKeys) > 0:
		return Plan{}, refuse("the rows of table %s must go to several shards, and foreign key %s would not hold meanwhile: "+
			"drop it, shard both tables, and add it again if it joins rows of one shard key", table.Name, strings.Join(s.ForeignKeys, ", "))
	}
	table.Column, table.Step, table.Begun = column, topology.TablePreparing, t.Epoch+1
	table.Guarded, table.Failure = s.GuardedBy != "", ""
	p := Plan{Table: table, Steps: []string{
		fmt.Sprintf("on each shard, index the vnode of %s while reads and writes go on", column),
		"on each shard, add the triggers that refuse rows of other shards",
	}}
	if s.Astray {
		p.Steps = append(p.Steps,
			fmt.Sprintf("copy the rows that shard %s does not own to their owners; writes of those rows are refused meanwhile", t.Home()),
			fmt.Sprintf("delete those rows on shard %s", t.Home()))
	}
	if table.Kind == topology.HomeTable && !s.onlyOnHome() {
		p.Notes = append(p.Notes, fmt.Sprintf("its rows on shard %s stay there: `ringside move verify` finds those that "+
			"are on the wrong shard", strings.Join(s.Elsewhere, ", ")))
	}
	if !t.HomeOwnsAll() {
		p.Notes = append(p.Notes, "SQL on one shard will see only that shard's rows of it; its sequences and unique indexes "+
			"count for each shard alone")
	} else if len(s.ForeignKeys) > 0 {
		p.Notes = append(p.Notes, fmt.Sprintf("its rows can move only if foreign key %s joins rows of sharded tables that "+
			"have the same shard key", strings.Join(s.ForeignKeys, ", ")))
	}
	for _, ks := range keyspaces {
		if ks.Home {
			p.Notes = append(p.Notes, fmt.Sprintf("keyspace %s follows the table: remove its `sharded: false`", ks.Name))
		}
	}
	return p, nil
}

func planDetach(t *topology.Topology, s Survey, keyspaces []*keyspace.Keyspace) (Plan, error) {
	table := recordOf(t, s, keyspaces)
	const remove = "on each shard, remove ringside's triggers and index"
	switch {
	case table.Step == topology.TableCancelling, table.Step == topology.TableDetaching:
		return Plan{Table: table, Notes: []string{"it is being detached already"}}, nil
	case cancellable(table.Step):
		return Plan{Table: cancelled(table, ""), Steps: []string{"cancel the sharding", remove}}, nil
	case table.Step != "":
		return Plan{}, refuse("the rows of table %s are committed on their new shards: wait until its sharding has ended", table.Name)
	}
	if table.Kind == topology.HomeTable && s.GuardedBy == "" && !s.GuardedElsewhere {
		table.Failure = ""
		return Plan{Table: table, Notes: []string{"it is a home table already"}}, nil
	}
	if reason := detachRefusal(t, table, s, keyspaces); reason != "" {
		return Plan{}, refuse("%s", reason)
	}
	table.Step, table.Begun, table.Guarded, table.Failure = topology.TableDetaching, t.Epoch+1, false, ""
	p := Plan{Table: table, Steps: []string{remove, fmt.Sprintf("keep all its rows on shard %s", t.Home())}}
	if slices.Contains(s.Columns, "ringside_vnode") {
		p.Steps[0] += ", and the column ringside_vnode"
	}
	for _, ks := range keyspaces {
		if !ks.Home {
			p.Notes = append(p.Notes, fmt.Sprintf("keyspace %s follows the table: give it `sharded: false`", ks.Name))
		}
	}
	return p, nil
}

// detachRefusal says why a table cannot become a home table; it is empty if it can.
func detachRefusal(t *topology.Topology, table topology.Table, s Survey, keyspaces []*keyspace.Keyspace) string {
	cure := fmt.Sprintf("give the other shards weight 0 and move everything to shard %s first", t.Home())
	switch {
	case table.Kind == topology.HomeTable:
	case len(s.Elsewhere) > 0:
		return fmt.Sprintf("shard %s has rows of table %s, which would be out of reach: %s", s.Elsewhere[0], table.Name, cure)
	case len(keyspaces) > 0 && !t.HomeOwnsAll():
		return fmt.Sprintf("keyspace %s may write rows of table %s to other shards at any moment: remove the keyspace, or %s",
			keyspaces[0].Name, table.Name, cure)
	}
	return ""
}
