package tables

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"ringside/internal/finding"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Registry reads and changes the records of tables. Set the fields before use. Safe for concurrent use.
type Registry struct {
	Topology  *topology.Holder
	Feed      *feed.Feed
	Keyspaces *keyspace.Set // that this sidecar serves
	// DSN returns a shard's connection string, with this sidecar's password.
	DSN func(topology.Shard) string
	Log *slog.Logger

	uncopied atomic.Pointer[string]   // see Uncopied
	awaited  atomic.Pointer[[]string] // the names of keyspaces: see Register
}

// KeyspaceError says that a keyspace cannot be served as it is configured.
type KeyspaceError struct {
	Keyspace string
	Err      error
}

func (e *KeyspaceError) Error() string { return e.Err.Error() }
func (e *KeyspaceError) Unwrap() error { return e.Err }

// Found returns a cluster's first topology with the records of this sidecar's keyspaces. If the home shard does not
// answer, it returns t, and Register has to record them.
func (r *Registry) Found(ctx context.Context, t *topology.Topology) (*topology.Topology, error) {
	records, err := r.declareAll(ctx, t, r.Keyspaces.Keyspaces(), situation{})
	if err != nil || len(records) == 0 {
		return t, nil
	}
	return topology.WithTables(t, records)
}

// Register records the tables of the keyspaces of a start. The error is a *KeyspaceError only if the cluster has no
// place for a home table. A keyspace whose table does not exist yet, or is a home table without a record, is awaited.
func (r *Registry) Register(ctx context.Context, keyspaces []*keyspace.Keyspace) error {
	err := r.register(ctx, keyspaces, false)
	t := r.Topology.Current()
	var awaited []string
	for _, ks := range keyspaces {
		switch refusal := t.RecordsTables(); {
		case t.Table(ks.Table) != nil:
		case refusal != nil && ks.Home:
			return homeTableError(ks, refusal)
		case refusal == nil && (ks.Home || err == nil):
			awaited = append(awaited, ks.Name)
		}
	}
	r.awaited.Store(&awaited)
	return err
}

func homeTableError(ks *keyspace.Keyspace, cause error) error {
	return &KeyspaceError{ks.Name, fmt.Errorf("table %s cannot be recorded as a home table: %w", ks.Table, cause)}
}

// awaits reports whether the table of ks had no record at the start, and has none in t.
func (r *Registry) awaits(t *topology.Topology, ks *keyspace.Keyspace) bool {
	awaited := r.awaited.Load()
	return awaited != nil && slices.Contains(*awaited, ks.Name) && t.Table(ks.Table) == nil
}

// Unplaced says why the rows of an awaited keyspace cannot be served by t. Without a record they would be looked for by
// their shard keys, while a migration may create and fill the table on the home shard alone.
func (r *Registry) Unplaced(t *topology.Topology, ks *keyspace.Keyspace) error {
	if !r.awaits(t, ks) || t.HomeOwnsAll() {
		return nil
	}
	return fmt.Errorf("table %s has not been found on shard %s yet: create it, or correct the keyspace's table",
		ks.Table, t.Home())
}

// Admit records the tables of the keyspaces that a reload adds or changes. It returns a *KeyspaceError for one whose
// home table cannot be recorded, that contradicts the record of its table, or whose rows an open move would leave
// behind.
func (r *Registry) Admit(ctx context.Context, keyspaces []*keyspace.Keyspace) error {
	t := r.Topology.Current()
	if len(keyspaces) == 0 || t == nil || len(t.Shards) == 0 {
		return nil
	}
	failure := r.register(ctx, keyspaces, false)
	if failure != nil {
		r.Log.Warn("tables cannot be recorded yet", "error", failure)
	}
	t = r.Topology.Current()
	for _, ks := range keyspaces {
		switch table := t.Table(ks.Table); {
		case table == nil && ks.Home:
			return homeTableError(ks, cmp.Or(t.RecordsTables(), failure, fmt.Errorf("shard %s has no such table", t.Home())))
		case table == nil:
			if err := r.checkUnrecorded(ctx, t, ks); err != nil {
				return &KeyspaceError{ks.Name, err}
			}
		case t.Misplaces(ks) != nil:
			return &KeyspaceError{ks.Name, t.Misplaces(ks)}
		case ks.Home && !table.Kind.OnHome():
			return &KeyspaceError{ks.Name, fmt.Errorf(
				"table %s is sharded by %s: run %s first", table.Name, table.Column, DetachCommand(table.Name))}
		}
	}
	return nil
}

// checkUnrecorded refuses a keyspace without a record while a move is open that does not carry its table. The driver
// of the move may never learn of the keyspace.
func (r *Registry) checkUnrecorded(ctx context.Context, t *topology.Topology, ks *keyspace.Keyspace) error {
	if moving, _ := r.Moving(ctx); !moving { // no move gets on without the catalog
		return nil
	}
	surveys, err := r.Survey(ctx, t, []origin.TableQuery{{Table: ks.Table}})
	if err == nil && surveys[0].GuardedBy == ks.ShardBy {
		return nil
	}
	return fmt.Errorf("a move is under way that would leave the rows of table %s behind: reload when it has ended", ks.Table)
}

// register commits the records that keyspaces call for. See situation.served.
func (r *Registry) register(ctx context.Context, keyspaces []*keyspace.Keyspace, served bool) error {
	_, err := r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		if t.RecordsTables() != nil || len(t.Shards) == 0 || len(pending(t, keyspaces)) == 0 {
			return t, nil
		}
		moving, err := r.Moving(ctx)
		if err != nil {
			return nil, err
		}
		records, err := r.declareAll(ctx, t, keyspaces, situation{moving: moving, served: served})
		if err != nil {
			return nil, err
		}
		return topology.SetTables(t, records...)
	})
	return err
}

// pending returns the keyspaces that differ from the records of their tables. It leaves out those of a table that
// another keyspace agrees with: two keyspaces must not take turns in changing one record.
func pending(t *topology.Topology, keyspaces []*keyspace.Keyspace) []*keyspace.Keyspace {
	return slices.DeleteFunc(slices.Clone(keyspaces), func(ks *keyspace.Keyspace) bool {
		table := t.Table(ks.Table)
		return slices.ContainsFunc(keyspaces, func(other *keyspace.Keyspace) bool {
			return t.Table(other.Table) == table && agrees(table, other)
		})
	})
}

// declareAll returns the records for the pending keyspaces. The first keyspace of a table decides.
func (r *Registry) declareAll(
	ctx context.Context, t *topology.Topology, keyspaces []*keyspace.Keyspace, s situation,
) ([]topology.Table, error) {
	keyspaces = pending(t, keyspaces)
	if len(keyspaces) == 0 || len(t.Shards) == 0 {
		return nil, nil
	}
	queries := make([]origin.TableQuery, len(keyspaces))
	for i, ks := range keyspaces {
		queries[i] = origin.TableQuery{Table: ks.Table, Sample: ks.ShardBy}
	}
	surveys, err := r.Survey(ctx, t, queries)
	if err != nil {
		return nil, err
	}
	var records []topology.Table
	for i, ks := range keyspaces {
		name := surveys[i].Name
		if name == "" || slices.ContainsFunc(records, func(table topology.Table) bool { return table.Name == name }) {
			continue
		}
		s.record, s.survey, s.homeOwnsAll = t.Table(name), surveys[i], t.HomeOwnsAll()
		records = append(records, declare(ks, s))
	}
	return records, nil
}

// Latest publishes the catalog's topology. Unlike Feed.Refresh it fails if the catalog cannot be read.
func (r *Registry) Latest(ctx context.Context) error {
	t, err := r.Feed.Catalog().Load(ctx, r.Topology.Current())
	if err == nil && t != nil {
		r.Feed.Publish(t)
	}
	return err
}

// Moving reports whether a move of vnodes or of a shard key is open.
func (r *Registry) Moving(ctx context.Context) (bool, error) {
	journal, err := r.Feed.Catalog().Get(ctx)
	if err != nil {
		return false, err
	}
	return journal.AnyOpen(ctx)
}

// Problems lists this sidecar's keyspaces that differ from the records of their tables.
func (r *Registry) Problems() []finding.Finding {
	var all []finding.Finding
	for _, ks := range r.Keyspaces.Keyspaces() {
		if found := Disagreement(r.Topology.Current(), ks); !found.IsZero() {
			all = append(all, found)
		}
	}
	return all
}
