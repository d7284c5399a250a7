package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/shard/origin"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/topology"
)

// Plan is what an operator's request comes to.
type Plan struct {
	Tables []topology.Table // the records that it commits, all or none
	Rows   map[string]int64 // of each table, as estimated
	Steps  []string         // what is done, in order
	Notes  []string
	Epoch  uint64 // that has the records; with a dry run, the present one
}

// tablePlan is the part of a Plan that is about one table.
type tablePlan struct {
	Table        topology.Table
	Steps, Notes []string
}

// planEach joins the plans of several tables, or returns the first refusal. A step that only some of the tables take
// names them, since it may delete rows.
func planEach(surveys []Survey, plan func(Survey) (tablePlan, error)) (all Plan, err error) {
	tablesOf := map[string][]string{} // by step
	for _, s := range surveys {
		p, err := plan(s)
		if err != nil {
			return Plan{}, err
		}
		all.Tables = append(all.Tables, p.Table)
		for _, step := range p.Steps {
			if tablesOf[step] == nil {
				all.Steps = append(all.Steps, step)
			}
			tablesOf[step] = append(tablesOf[step], s.Name)
		}
		for _, note := range p.Notes {
			if len(surveys) > 1 {
				note = "table " + s.Name + ": " + note
			}
			all.Notes = append(all.Notes, note)
		}
	}
	for i, step := range all.Steps {
		if tables := tablesOf[step]; len(tables) < len(surveys) {
			all.Steps[i] = "for " + nameSome(tables, surveys) + ": " + step
		}
	}
	return all, nil
}

// nameSome names some of the surveyed tables, or else the others if those are far fewer.
func nameSome(some []string, surveys []Survey) string {
	const farFewer = 4
	var others []string
	for _, s := range surveys {
		if !slices.Contains(some, s.Name) {
			others = append(others, s.Name)
		}
	}
	if farFewer*len(others) <= len(some) {
		return "all but " + strings.Join(others, ", ")
	}
	return strings.Join(some, ", ")
}

func refuse(format string, args ...any) error {
	return &topology.Refusal{Reason: fmt.Sprintf(format, args...)}
}

// ShardCommand returns the command that shards a table, set off for a message.
func ShardCommand(table, column string) string {
	return "`" + display.Command("table", "shard", table, "--by", column) + "`"
}

// DetachCommand returns the command that makes a table a home table, set off for a message.
func DetachCommand(table string, flags ...string) string {
	return "`" + display.Command(append([]string{"table", "detach", table}, flags...)...) + "`"
}

// asRefusal turns what the mover has found against a table into a *topology.Refusal, and leaves other errors alone.
func asRefusal(err error) error {
	if _, refused := errors.AsType[*mover.TableError](err); refused {
		return refuse("%v", err)
	}
	return err
}

// order is what an operator asks for, but for the kind of the change.
type order struct {
	tables []string
	column string
	dryRun bool
	// detaches lets a table count that was dropped or renamed, if it has a record. No rule is checked then.
	detaches bool
}

// Shard records that tables are to be sharded by a column, unless dryRun is set. The error may be a *topology.Refusal.
func (r *Reconciler) Shard(ctx context.Context, tables []string, column string, dryRun bool) (Plan, error) {
	o := order{tables: tables, column: column, dryRun: dryRun}
	return r.request(ctx, o, func(t *topology.Topology, surveys []Survey, shards *fitness.Reading) (Plan, error) {
		var named []string
		for _, s := range surveys {
			if record := t.Table(s.Name); record != nil && record.MayHaveCopies() {
				return Plan{}, refuse("table %s is a reference table: run %s first", s.Name, DetachCommand(s.Name, "--wait"))
			}
			named = append(named, s.Name)
		}
		obstacles, err := shards.Sharding(ctx, named, column)
		if err != nil {
			return Plan{}, err
		}
		if err := r.checkPartitions(ctx, t, named); err != nil {
			return Plan{}, err
		}
		return planEach(surveys, func(s Survey) (tablePlan, error) {
			p, err := planShard(t, s, column, r.keyspacesOf(s))
			if err == nil && s.Astray && len(obstacles[s.Name]) > 0 {
				return p, refuse("the rows of table %s must go to several shards, and cannot: %s",
					s.Name, strings.Join(obstacles[s.Name], "; "))
			}
			effect := "its rows cannot move yet: "
			if !t.HomeOwnsAll() {
				effect = "its rows cannot move yet, and writes can fail, until this is cured: "
			}
			for _, text := range obstacles[s.Name] {
				p.Notes = append(p.Notes, effect+text)
			}
			return p, err
		})
	})
}

// Detach records that tables are to become home tables, or that their sharding is cancelled. Otherwise it is like
// Shard.
func (r *Reconciler) Detach(ctx context.Context, tables []string, dryRun bool) (Plan, error) {
	o := order{tables: tables, dryRun: dryRun, detaches: true}
	return r.request(ctx, o, func(t *topology.Topology, surveys []Survey, _ *fitness.Reading) (Plan, error) {
		p, err := planEach(surveys, func(s Survey) (tablePlan, error) {
			if gone := goneRecord(t, s.Name); gone != nil && s.Root == "" {
				return tablePlan{Table: *gone, Notes: []string{"a migration has dropped or renamed it already"}}, nil
			}
			table := recordOf(t, s, r.keyspacesOf(s))
			if table.MayHaveCopies() {
				return planRelease(t, table), nil
			}
			if table.Kind == topology.HomeTable && table.Step == "" {
				if renamed, err := r.Mover.HasReferenceTriggers(ctx, s.Name); err != nil || renamed {
					return planRelease(t, table), err
				}
			}
			return planDetach(t, s, r.keyspacesOf(s))
		})
		if err != nil {
			return Plan{}, err
		}
		reason, err := r.releaseRefusal(ctx, t, p.Tables)
		if reason != "" {
			return Plan{}, refuse("%s", reason)
		}
		return p, err
	})
}

func (r *Reconciler) request(
	ctx context.Context, o order, plan func(*topology.Topology, []Survey, *fitness.Reading) (Plan, error),
) (Plan, error) {
	r.Feed.Refresh(ctx)
	var p Plan
	_, err := r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		if err := t.RecordsTables(); err != nil {
			return nil, err
		}
		if moving, err := r.Moving(ctx); err != nil {
			return nil, err
		} else if moving {
			return nil, refuse("a move is under way: wait until it has ended, or cancel it")
		}
		surveys, shards, err := r.surveyOrder(ctx, t, o)
		if err == nil {
			surveys, err = o.distinct(t, surveys)
		}
		if err != nil {
			return nil, err
		}
		p, err = plan(t, surveys, shards)
		p.Rows = map[string]int64{}
		for _, s := range surveys {
			p.Rows[s.Name] = s.Estimate
		}
		if err != nil || o.dryRun {
			return t, err
		}
		return topology.SetTables(t, p.Tables...)
	})
	p.Epoch = r.Topology.Current().Epoch
	return p, err
}

// surveyOrder asks the shards about the tables of an order. The reading is nil if it detaches them.
func (r *Reconciler) surveyOrder(
	ctx context.Context, t *topology.Topology, o order,
) ([]Survey, *fitness.Reading, error) {
	if o.detaches {
		queries := make([]origin.TableQuery, len(o.tables))
		for i, name := range o.tables {
			queries[i].Table = name
		}
		surveys, err := r.Survey(ctx, t, queries)
		return surveys, nil, err
	}
	if t.HomeOwnsAll() {
		o.column = "" // no row can be astray
	}
	reading, err := r.Inspector.ReadForTables(ctx, t, o.tables, o.column)
	if err != nil {
		return nil, nil, err
	}
	return surveysOf(t, reading), reading, nil
}

// distinct keeps one survey of each table, however often it is named, and needs the answers of all shards. Pure.
func (o order) distinct(t *topology.Topology, surveys []Survey) (distinct []Survey, err error) {
	for i, s := range surveys {
		if record := cmp.Or(t.Table(o.tables[i]), goneRecord(t, o.tables[i])); s.Name == "" && o.detaches && record != nil {
			s.Name, s.Visible = record.Name, record.Visible
		}
		switch {
		case s.Err != nil:
			return nil, s.Err
		case s.Name == "":
			reason := fmt.Sprintf("shard %s has no table %s", t.Home(), o.tables[i])
			return nil, &topology.Refusal{Unknown: true, Reason: reason}
		case s.Root != "" && strings.Count(s.Name, ".") > 1: // once it is renamed, its former record can be detached
			return nil, refuse("cannot take table %s, because %s: %s", s.Name, pgcatalog.DotReason, pgcatalog.DotFix)
		case !slices.ContainsFunc(distinct, func(other Survey) bool { return other.Name == s.Name }):
			distinct = append(distinct, s)
		}
	}
	return distinct, nil
}

// surveyOne is Survey for one table, and needs the answers of all shards.
func (r *Registry) surveyOne(ctx context.Context, t *topology.Topology, name string) (Survey, error) {
	surveys, err := r.Survey(ctx, t, []origin.TableQuery{{Table: name}})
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
	_, bare, _ := strings.CutLast(table, ".")
	return slices.DeleteFunc(slices.Clone(set.Keyspaces()), func(ks *keyspace.Keyspace) bool {
		return ks.Table != table && (!visible || ks.Table != bare)
	})
}

// checkPartitions refuses to shard tables of which a partition is served from the home shard.
// The partition has a record of its own, which would not follow.
func (r *Reconciler) checkPartitions(ctx context.Context, t *topology.Topology, tables []string) error {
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
		if slices.Contains(tables, other.Root) && other.Name != other.Root {
			return refuse("partition %s is a home table that has a keyspace: give the keyspace table %s instead",
				other.Name, other.Root)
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

func planShard(t *topology.Topology, s Survey, column string, keyspaces []*keyspace.Keyspace) (tablePlan, error) {
	table := recordOf(t, s, keyspaces)
	for _, ks := range keyspaces {
		if ks.ShardBy != column {
			return tablePlan{}, refuse("keyspace %s finds the shard of a row by %s, not by %s: remove the keyspace, "+
				"or give it the fields of a unique index that has %[3]s and name that in shard_by; "+
				"then restart the sidecars", ks.Name, ks.ShardBy, column)
		}
	}
	otherColumn := table.Kind == topology.ShardedTable && table.Column != column && slices.Contains(s.Columns, table.Column)
	switch {
	case table.Step != "" && table.Column == column && table.Step != topology.TableCancelling && table.Step != topology.TableDetaching:
		return tablePlan{Table: table, Notes: []string{"it is being sharded already"}}, nil
	case table.Step != "":
		return tablePlan{}, refuse("another change of table %s is under way (%s): see `ringside table list`", table.Name, table.Step)
	case otherColumn && !s.onlyOnHome():
		return tablePlan{}, refuse("table %s is sharded by %s, and shard %s has rows of it: move them to shard %s first",
			table.Name, table.Column, s.Elsewhere[0], t.Home())
	case s.Astray && len(s.ForeignKeys) > 0:
		return tablePlan{}, refuse("the rows of table %s must go to several shards, and foreign key %s would not hold meanwhile: "+
			"drop it, repeat this command, and add it again if it refers to a reference table, "+
			"or joins sharded tables by their shard keys", table.Name, strings.Join(s.ForeignKeys, ", "))
	}
	table.Column, table.Step, table.Begun = column, topology.TablePreparing, t.Epoch+1
	table.Guarded, table.Failure = s.GuardedBy != "", ""
	p := tablePlan{Table: table}
	switch index := fmt.Sprintf("on each shard, index the vnode of %s while reads and writes go on", column); {
	case t.Format() < topology.Format3:
		p.Steps = append(p.Steps, index)
	case s.Astray:
		p.Steps = append(p.Steps, index+", if the table is large; the index is dropped at the end")
	}
	p.Steps = append(p.Steps, "on each shard, add the triggers that refuse rows of other shards")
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
		p.Notes = append(p.Notes, "a direct connection to a shard will see only that shard's rows, use its sequences, "+
			"and have unique values checked only there")
	}
	return p, nil
}

func planDetach(t *topology.Topology, s Survey, keyspaces []*keyspace.Keyspace) (tablePlan, error) {
	table := recordOf(t, s, keyspaces)
	const remove = "on each shard, remove ringside's triggers and index"
	switch {
	case table.Step == topology.TableCancelling, table.Step == topology.TableDetaching:
		return tablePlan{Table: table, Notes: []string{"it is being detached already"}}, nil
	case cancellable(table.Step):
		return tablePlan{Table: cancelled(table, ""), Steps: []string{"cancel the sharding", remove}}, nil
	case table.Step != "":
		return tablePlan{}, refuse("the rows of table %s are committed on their new shards: wait until its sharding has ended", table.Name)
	}
	if table.Kind == topology.HomeTable && s.GuardedBy == "" && !s.GuardedElsewhere {
		table.Failure = ""
		return tablePlan{Table: table, Notes: []string{"it is a home table already"}}, nil
	}
	if reason := detachRefusal(t, table, s, keyspaces); reason != "" {
		return tablePlan{}, refuse("%s", reason)
	}
	table.Step, table.Begun, table.Guarded, table.Failure = topology.TableDetaching, t.Epoch+1, false, ""
	p := tablePlan{Table: table, Steps: []string{remove, keepRowsStep(t)}}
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

func keepRowsStep(t *topology.Topology) string { return "keep all rows on shard " + t.Home() }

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
