package tables

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// followLimit bounds what a migration's reply waits for. It is less than the life of the fence that keeps statements
// off the tables meanwhile.
const followLimit = 20 * time.Second

// Follower makes the records follow migrations: that of a dropped table ends, and a table that was renamed or sharded
// gets one. It decides by what the shards have afterwards, since ringside's triggers go with a table. Set the fields
// before use. Safe for concurrent use.
type Follower struct {
	*Registry
	// ReadCatalogs is origin.Fleet.ReadCatalogs.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	// AllHave reports whether all live sidecars have an epoch.
	AllHave func(epoch uint64) bool
	// KeyspacesDiffer returns the live sidecars that have other keyspaces.
	KeyspacesDiffer func() []string
}

// Follow is for after the commit of a migration, which has taken their tables from some records, or has sharded some.
// vacated has the names of either, with the OIDs of the tables on the home shard. It returns when all sidecars have the
// new records, so that the client's next statement may create a table of such a name. The error says what is left for
// an operator.
func (f *Follower) Follow(ctx context.Context, vacated map[string]uint32) error {
	ctx, cancel := context.WithTimeout(ctx, followLimit)
	defer cancel()
	for {
		var from *topology.Topology
		var records []topology.Table
		next, err := f.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
			from = t
			shards, err := f.readShards(ctx, t) // after t, so that a change of a table in between is a conflict
			if err != nil {
				return nil, err
			}
			if err := checkNewNames(shards[0], vacated); err != nil {
				return nil, err
			}
			records, err = f.plan(ctx, t, shards, slices.Sorted(maps.Keys(vacated)))
			if err != nil {
				return nil, err
			}
			if len(records) > 0 {
				return topology.SetTables(t, records...)
			}
			return followCached(t, shards[0], vacated)
		})
		if errors.Is(err, feed.ErrContended) {
			continue
		}
		if err != nil || next == from {
			return err
		}
		if err := f.await(ctx, records); err != nil {
			return err
		}
	}
}

// checkNewNames returns an error if a sharded or a reference table has got a name that no record can have. Only while
// the home shard has all rows does such a migration commit. Pure.
func checkNewNames(home *pgcatalog.Definitions, vacated map[string]uint32) error {
	for _, name := range slices.Sorted(maps.Keys(vacated)) {
		now := home.Table(vacated[name])
		if now != nil && now.HasDot() && !now.Partition && (now.HasGuard || now.HasReferenceGuard) {
			return fmt.Errorf("ringside cannot take table %s, because %s: give it its former name back",
				now.Quoted, pgcatalog.DotReason)
		}
	}
	return nil
}

// plan returns the records of the next epoch; none if nothing is left to do.
func (f *Follower) plan(
	ctx context.Context, t *topology.Topology, shards []*pgcatalog.Definitions, vacated []string,
) ([]topology.Table, error) {
	served := func(name string) bool { return len(KeyspacesOf(f.Keyspaces, name, true)) > 0 }
	next := append(ended(t, shards, vacated, served), arrived(t, shards, served)...)
	if len(next) == 0 {
		return nil, nil
	}
	if err := f.describe(ctx, t, next); err != nil {
		return nil, err
	}
	if t.Format() < topology.Format3 {
		return nil, fmt.Errorf("that needs cluster format 3: run %s", byHand(next))
	}
	if others := f.KeyspacesDiffer(); len(others) > 0 {
		return nil, fmt.Errorf("sidecar %s has other keyspaces: run %s", others[0], byHand(next))
	}
	return next, nil
}

// readShards returns the tables of all shards, those of the home shard first. It waits for no lock.
func (f *Follower) readShards(ctx context.Context, t *topology.Topology) (all []*pgcatalog.Definitions, err error) {
	for _, sh := range t.Shards {
		value, err := f.ReadCatalogs(ctx, sh.Name, pgcatalog.DefinitionsSQL)
		if err != nil {
			return nil, fmt.Errorf("shard %s: %w", sh.Name, err)
		}
		db, err := pgcatalog.Decode(value)
		if err != nil {
			return nil, err
		}
		if sh.Name == t.Home() {
			all = slices.Insert(all, 0, db)
		} else {
			all = append(all, db)
		}
	}
	return all, nil
}

// ended returns what follows the records whose tables no shard has any more (T8). One that has become a partition of a
// sharded table counts too. A reference table is released first, which takes it off the home shard's list of copies.
// Pure.
func ended(
	t *topology.Topology, shards []*pgcatalog.Definitions, vacated []string, served func(table string) bool,
) (next []topology.Table) {
	for _, name := range vacated {
		has := func(db *pgcatalog.Definitions) bool {
			table := db.Find(name)
			return table != nil && table.IsTable() && !(table.Partition && table.Root().HasGuard)
		}
		switch record := t.Table(name); {
		case record == nil, record.Step != "", served(name), slices.ContainsFunc(shards, has):
		case record.Kind == topology.ReferenceTable:
			next = append(next, planRelease(t, *record).Table)
		default:
			next = append(next, topology.Table{Name: name, Kind: topology.HomeTable, Gone: true})
		}
	}
	return next
}

// arrived returns records, without Visible and Column, for the tables that have ringside's triggers on every shard and
// that the cluster does not know by that kind. Pure.
func arrived(t *topology.Topology, shards []*pgcatalog.Definitions, served func(table string) bool) (next []topology.Table) {
	for _, table := range shards[0].Tables {
		name := table.Plain()
		differs := func(db *pgcatalog.Definitions) bool {
			other := db.Find(name)
			return other == nil || other.HasGuard != table.HasGuard || other.HasReferenceGuard != table.HasReferenceGuard
		}
		switch record := t.Table(name); {
		case table.Partition, table.HasDot(), record != nil && (record.Kind != topology.HomeTable || record.Step != ""):
		case served(name), slices.ContainsFunc(shards, differs):
		case table.HasReferenceGuard:
			next = append(next, topology.Table{Name: name, Kind: topology.ReferenceTable})
		case table.HasGuard && (record == nil || t.HomeOwnsAll()): // otherwise its rows may have been written anywhere
			next = append(next, topology.Table{Name: name, Kind: topology.ShardedTable})
		}
	}
	return next
}

// describe completes the records that arrived has returned.
func (f *Follower) describe(ctx context.Context, t *topology.Topology, records []topology.Table) error {
	for i, record := range records {
		if record.Kind == topology.HomeTable {
			continue
		}
		facts, err := origin.InspectTables(ctx, f.DSN(t.Shards[t.ShardIndex(t.Home())]), []origin.TableQuery{{Table: record.Name}})
		if err != nil {
			return err
		}
		records[i].Visible, records[i].Column = facts[0].Visible, facts[0].GuardedBy
		if record.Kind == topology.ShardedTable && facts[0].GuardedBy == "" {
			return fmt.Errorf("table %s has lost its shard key: run %s", record.Name, ShardCommand(record.Name, "COLUMN"))
		}
	}
	return nil
}

// byHand returns the commands by which an operator makes such records.
func byHand(records []topology.Table) string {
	var commands []string
	for _, record := range slices.Backward(records) { // the new names first
		switch record.Kind {
		case topology.ShardedTable:
			commands = append(commands, ShardCommand(record.Name, record.Column))
		case topology.ReferenceTable:
			commands = append(commands, "`"+display.Command("table", "reference", record.Name)+"`")
		default:
			commands = append(commands, DetachCommand(record.Name))
		}
	}
	return strings.Join(commands, ", and ")
}

// await returns when the records' steps have ended, and all sidecars know it.
func (f *Follower) await(ctx context.Context, records []topology.Table) error {
	for {
		t := f.Topology.Current()
		changing := func(record topology.Table) bool {
			now := t.Table(record.Name)
			return now != nil && now.Step != ""
		}
		if !slices.ContainsFunc(records, changing) && f.AllHave(t.Epoch) {
			return nil
		}
		if wait.Sleep(ctx, viewPoll) != nil {
			return errors.New("the change goes on: see `ringside table list`")
		}
	}
}

// followCached returns the next topology for the cached tables whose records have ended; t if nothing is left to do. It
// enrols the new name of a renamed one, and then takes the old name out. Pure.
func followCached(t *topology.Topology, home *pgcatalog.Definitions, vacated map[string]uint32) (*topology.Topology, error) {
	for _, cached := range t.Results().Tables {
		oid, ok := vacated[cached.Name]
		if !ok || cached.State == topology.CacheLeaving || goneRecord(t, cached.Name) == nil {
			continue
		}
		now := home.Table(oid)
		renamed := now != nil && !now.Partition && !now.HasDot()
		if renamed && !staysCached(t, now.Plain()) && !t.Results().Excludes(now.Plain()) {
			return topology.CacheTables(t, cached.Near, now.Plain())
		}
		return topology.UncacheTables(t, cached.Name)
	}
	return t, nil
}

func staysCached(t *topology.Topology, table string) bool {
	state := t.Token(tabletoken.Of(table)).State
	return state != "" && state != topology.CacheLeaving
}

// goneRecord returns the record of a table that a migration has dropped or renamed, or nil. name may lack the schema.
func goneRecord(t *topology.Topology, name string) *topology.Table {
	for _, record := range t.Tables() {
		if _, bare, _ := strings.Cut(record.Name, "."); record.Gone && (record.Name == name || bare == name) {
			return &record
		}
	}
	return nil
}
