package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// TableHandlers returns the functions behind the admin API's routes for tables.
func (s *Shards) TableHandlers() admin.Tables {
	return admin.Tables{
		List: s.listTables, Shard: s.shardTable, Reference: s.referenceTable, Detach: s.detachTable, Flush: s.flush,
	}
}

func (s *Shards) shardTable(ctx context.Context, want admin.TableRequest) (admin.TableChange, error) {
	if err := s.requireSameKeyspaces(ctx); err != nil {
		return admin.TableChange{}, err
	}
	return s.tableChange(s.tables.Shard(ctx, want.Names(), want.Column, want.DryRun))
}

func (s *Shards) referenceTable(ctx context.Context, want admin.TableRequest) (admin.TableChange, error) {
	if err := s.requireSameKeyspaces(ctx); err != nil {
		return admin.TableChange{}, err
	}
	return s.tableChange(s.tables.Reference(ctx, want.Names(), want.DryRun))
}

func (s *Shards) detachTable(ctx context.Context, want admin.TableRequest) (admin.TableChange, error) {
	if err := s.requireSameKeyspaces(ctx); err != nil {
		return admin.TableChange{}, err
	}
	return s.tableChange(s.tables.Detach(ctx, want.Names(), want.DryRun))
}

// keyspacesSpread is how long gossip may take to tell that the other sidecars were reloaded too.
const keyspacesSpread = 3 * time.Second

// requireSameKeyspaces refuses a request that is checked against this sidecar's keyspaces, if others have other ones.
func (s *Shards) requireSameKeyspaces(ctx context.Context) error {
	for begun := time.Now(); ; _ = wait.Sleep(ctx, keyspacesSpread/30) {
		others := s.KeyspacesDiffer()
		if len(others) == 0 {
			return s.requireShards()
		}
		if time.Since(begun) > keyspacesSpread || ctx.Err() != nil {
			return &topology.Refusal{Reason: keyspacesProblem(s.Caches.Config.Name, others).String()}
		}
	}
}

func (s *Shards) tableChange(p tables.Plan, err error) (admin.TableChange, error) {
	if err != nil {
		return admin.TableChange{}, err
	}
	change := admin.TableChange{Steps: p.Steps, Notes: p.Notes, Epoch: p.Epoch}
	for _, table := range p.Tables {
		change.Tables = append(change.Tables, describeTable(table, tableOnShards{rows: p.Rows[table.Name]}, s.keyspaces))
	}
	if change.Table = change.Tables[0]; len(change.Tables) == 1 {
		change.Tables = nil
	}
	return change, nil
}

// tableOnShards is what the shards say of one table.
type tableOnShards struct {
	home      mover.ListedTable // zero if the home shard lacks it
	gone      bool              // the home shard has answered, and lacks it
	rows      int64
	immovable []string        // the shards that lack it, or its guard, or its index
	silent    error           // of a shard that did not answer
	uncopied  []missingCopies // of the shards that have no copy of it, if it is a reference table
}

// missingCopies is what mover.Mover.MissingCopies says of one shard.
type missingCopies struct {
	shard  string
	tables []string
	err    error
}

func (s *Shards) listTables(ctx context.Context) (admin.TableList, error) {
	if err := s.requireShards(); err != nil {
		return admin.TableList{}, err
	}
	t := s.topology.Current() // before the shards are asked, so that a change that has ended there is complete
	lists, errs := make([]map[string]mover.ListedTable, len(t.Shards)), make([]error, len(t.Shards))
	missing := make([]missingCopies, len(t.Shards))
	each.Parallel(t.Shards, func(i int, sh topology.Shard) {
		lists[i], errs[i] = s.mover.ListTables(ctx, sh.Name)
		lacking, err := s.mover.MissingCopies(ctx, sh.Name)
		missing[i] = missingCopies{sh.Name, lacking, err}
	})
	home := t.ShardIndex(t.Home())
	records := map[string]topology.Table{}
	for name, listed := range lists[home] {
		records[name] = tables.Implied(name, listed.Visible, listed.Column, s.keyspaces)
	}
	for _, table := range t.Tables() {
		if _, exists := records[table.Name]; exists && !table.Gone || table.Kind != topology.HomeTable || table.Step != "" {
			records[table.Name] = table
		}
	}
	out := admin.TableList{Home: t.Home()}
	for _, name := range slices.Sorted(maps.Keys(records)) {
		on := tableOnShards{home: lists[home][name], silent: cmp.Or(errs...)}
		for i, sh := range t.Shards {
			if i == home || records[name].Kind == topology.ShardedTable {
				on.rows += lists[i][name].Rows
			}
			if errs[i] == nil && !lists[i][name].Movable {
				on.immovable = append(on.immovable, sh.Name)
			}
			if slices.Contains(missing[i].tables, name) {
				on.uncopied = append(on.uncopied, missing[i])
			}
		}
		on.gone = errs[home] == nil && on.home.Name == ""
		out.Tables = append(out.Tables, describeTable(records[name], on, s.keyspaces))
	}
	if t.ChangingTable() == nil {
		return out, errs[home]
	}
	return out, nil // the list says what the change waits for
}

var tableStates = map[topology.TableStep]string{
	"":                       admin.TableReady,
	topology.TablePreparing:  admin.TablePreparing,
	topology.TableCopying:    admin.TableDistributing,
	topology.TableCommitting: admin.TableDistributing,
	topology.TableSwitching:  admin.TableDistributing,
	topology.TableCleaning:   admin.TableCleaning,
	topology.TableCancelling: admin.TableDetaching,
	topology.TableDetaching:  admin.TableDetaching,

	topology.TableReplicating: admin.TableCopying,
	topology.TableReleasing:   admin.TableDetaching,
}

func describeTable(table topology.Table, on tableOnShards, keyspaces *keyspace.Set) admin.Table {
	out := admin.Table{
		Name: table.Name, Kind: string(table.Kind), Column: table.Column, State: tableStates[table.Step],
		Rows: on.rows, Problem: table.Failure,
	}
	for _, ks := range tables.KeyspacesOf(keyspaces, table.Name, table.Visible) {
		out.Keyspaces = append(out.Keyspaces, ks.Name)
	}
	switch {
	case table.Step != "":
		if uint64(on.home.Begun) == table.Begun {
			out.Copied, out.ToCopy, out.Problem = on.home.Copied, on.home.ToCopy, on.home.Waiting
		}
		if on.silent != nil {
			out.Problem = on.silent.Error()
		}
	case table.Kind == topology.HomeTable:
	case table.Kind == topology.ReferenceTable:
		out.State, out.Problem = referenceState(table, on)
	case table.Failure != "" && table.Guarded: // its rows were not distributed
		out.State = admin.TableUnguarded
	case len(on.immovable) > 0:
		out.State = admin.TableUnguarded
		cure := "it cannot move until " + tables.ShardCommand(table.Name, table.Column) + " has run"
		if on.home.Name == "" {
			cure = "it was dropped or renamed: run " + tables.DetachCommand(table.Name)
		}
		out.Problem = cmp.Or(out.Problem, cure)
	}
	return out
}

// referenceState returns the state and the problem of a reference table that no operator's change is under way for.
func referenceState(table topology.Table, on tableOnShards) (state, problem string) {
	if on.gone {
		return admin.TableIncomplete, "it was dropped or renamed: run " + tables.DetachCommand(table.Name)
	}
	if table.Failure != "" {
		return admin.TableIncomplete, table.Failure
	}
	state = admin.TableReady
	for _, m := range on.uncopied {
		if problem = fmt.Sprintf("shard %s has no copy yet", m.shard); m.err != nil {
			problem += ": " + m.err.Error()
		}
		if _, lasting := errors.AsType[*mover.TableError](m.err); !lasting {
			return admin.TableCopying, problem
		}
		state = admin.TableIncomplete
	}
	return state, problem
}

// placements implements mover.Deps.Sharded.
func (s *Shards) placements(ctx context.Context) ([]mover.Placement, error) {
	if err := s.Tables.Latest(ctx); err != nil {
		return nil, err
	}
	t := s.topology.Current()
	if t.RecordsTables() != nil { // another sidecar's keyspace may have a table that nothing here tells of
		if err := s.requireSameKeyspaces(ctx); err != nil {
			return nil, err
		}
	}
	return tables.Placements(t, s.keyspaces.Keyspaces()), nil
}

// requireNoTableChange refuses a move while a table is being changed.
func (s *Shards) requireNoTableChange() error {
	if table := s.topology.Current().ChangingTable(); table != nil {
		return &topology.Refusal{Reason: fmt.Sprintf(
			"table %s is being changed: wait until that has ended (ringside table list --wait)", table.Name)}
	}
	return nil
}

// yieldToTableChange cancels a move that has just been created if a change of a table was recorded meanwhile, or may
// have been. That change may have looked for moves already:
//
//  1. A request to move finds no change of a table.
//  2. A change is recorded, finds no open move, and divides the table's rows by the shard map.
//  3. The move is created.
func (s *Shards) yieldToTableChange(ctx context.Context, move int64) error {
	err := s.Tables.Latest(ctx)
	if err == nil {
		err = s.requireNoTableChange()
	}
	if err != nil {
		return errors.Join(err, s.cancel(context.WithoutCancel(ctx), move))
	}
	return nil
}
