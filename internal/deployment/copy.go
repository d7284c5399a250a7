package deployment

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/internal/wait"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// CopyError says that a file's databases are a copy of a cluster's. The servers of its Topology are the original's, so
// the caller must connect only to those of the file, and change only those that its methods accept.
type CopyError struct{ *comparison }

func (e *CopyError) Error() string {
	var first string
	if lacking := e.LackingShards(); len(lacking) > 0 {
		first = "list the copy of shard " + strings.Join(lacking, " and of ") + " in the file, "
	}
	if e.sameProcess || e.sidecarsRun {
		first += "give the file cache servers of its own, "
	}
	if first != "" {
		first += "and "
	}
	return fmt.Sprintf("%s. To make the copy a cluster of its own, with all its rows, %srun `%s`. If this is the "+
		"cluster's own database, as after a restore, do not run that: %s",
		e.Finding(), first, display.Command("cluster", "fork", "-c", fileOf(e.d.Config)), e.Otherwise())
}

// Finding says that the database is a copy, and what shows it.
func (e *CopyError) Finding() string {
	reason := map[verdict]string{
		otherCaches:     "the file has none of that cluster's cache servers",
		otherLabel:      fmt.Sprintf("that cluster's gossip.cluster is %q", e.label),
		originalRuns:    "that cluster's sidecars are running on the file's cache servers, and do not use this database",
		unlistedServers: "its catalog names servers that the file lacks, which may be the original's",
	}[e.decide()]
	return fmt.Sprintf("the database seems to be a copy of %v: %s", e.Topology.Identity(), reason)
}

// Otherwise says what to do if the database is the cluster's own after all.
func (e *CopyError) Otherwise() string {
	switch e.decide() {
	case originalRuns:
		return "first stop the sidecars that have the former address, or reload them with the new one"
	case otherLabel:
		return "start once with that gossip.cluster"
	}
	return "make the file list " + strings.Join(e.unlisted, ", ")
}

// fileOf returns the path from which cfg was read, which only its errors show.
func fileOf(cfg *config.Config) string {
	located, _ := errors.AsType[config.Error](cfg.At("catalog", ErrOriginal))
	return located.File
}

// LackingShards returns the names of the cluster's shards that the file does not list.
func (e *CopyError) LackingShards() (names []string) {
	for _, sh := range e.Topology.Shards {
		if e.d.Config.Shard(sh.Name).DSN == "" {
			names = append(names, sh.Name)
		}
	}
	return names
}

// CatalogShard returns the name of the shard that is in the catalog's database, or "".
func (e *CopyError) CatalogShard() string { return e.catalog.name }

// ErrOriginal is wrapped by the error for a server that a copy's file has in common with the original.
var ErrOriginal = errors.New("belongs to the original")

// CheckCache fails if one of e.Caches is the original's. A marker alone does not show that, since it is copied with the
// keys.
func (e *CopyError) CheckCache(s CacheState) error {
	restarted := s.Marker.Of(e.Topology.Identity()) && e.known.hasAny(digests(s.Addr))
	if restarted || s.IsProcessOf(e.Topology) || s.hasSidecarsOf(e.Topology) {
		return fmt.Errorf("the cache server at %s %w: give the copy one of its own", s.Addr, ErrOriginal)
	}
	return nil
}

// CheckShard fails unless a shard of the file is a database of the copy, to which no sidecar is connected.
func (e *CopyError) CheckShard(ctx context.Context, sh config.Shard) error {
	return e.checkDatabase(ctx, "shard "+sh.Name, sh, 0)
}

// catalogWatch outlasts the time for which a running cluster has no session on a catalog that is no shard.
const catalogWatch = 2 * time.Second

// CheckCatalog is CheckShard for the catalog.
func (e *CopyError) CheckCatalog(ctx context.Context) error {
	db := config.Shard{DSN: e.d.Config.Catalog.DSN, DirectDSN: config.DSN(CatalogDSN(e.d.Config))}
	if e.catalog.name != "" {
		return e.checkDatabase(ctx, "the catalog", db, 0)
	}
	return e.checkDatabase(ctx, "the catalog", db, catalogWatch)
}

func (e *CopyError) checkDatabase(ctx context.Context, what string, db config.Shard, watch time.Duration) error {
	err := ErrOriginal
	unchanged := e.newDatabase && e.known.hasAny(shardAddresses(db)) // the file's author has overlooked it
	if !unchanged {
		err = e.checkUnused(ctx, db.DSN, watch)
	}
	if err == nil && db.DirectDSN != "" && db.DirectDSN != db.DSN {
		err = e.checkUnused(ctx, db.DirectDSN, 0)
	}
	switch {
	case errors.Is(err, ErrOriginal):
		return fmt.Errorf("an address of %s %w: name only its copy", what, err)
	case err != nil:
		return fmt.Errorf("%s (%s): %w", what, Location(db.DSN), err)
	}
	return nil
}

// sidecarSessionsSQL passes over old sessions, on which a pooler may have left a sidecar's name.
const sidecarSessionsSQL = `select exists (select from pg_stat_activity where datname = current_database()
	and application_name ~ '^ringside( (catalog|changes))?$'
	and coalesce(state_change > clock_timestamp() - interval '5 s', true))`

func (e *CopyError) checkUnused(ctx context.Context, dsn config.DSN, watch time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	conn, err := e.d.Connect(ctx, string(dsn), readOnly)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	switch state, err := readShardState(ctx, conn, e.Topology); {
	case err != nil:
		return err
	case state.served:
		return ErrOriginal
	}
	for end := time.Now().Add(watch); ; {
		var used bool
		switch err := conn.QueryRow(ctx, sidecarSessionsSQL).Scan(&used); {
		case err != nil:
			return err
		case used:
			return errors.New("sidecars are connected: stop them if they are the copy's, or else name the copy's database")
		case !time.Now().Before(end):
			return nil
		}
		_ = wait.Sleep(ctx, recheckInterval) // the next query reports the end of ctx
	}
}

// Recognizes reports whether anything ties the file to a saved topology, for a start without the catalog. A copy of a
// machine has the original's data_dir.
func (d *Deployment) Recognizes(ctx context.Context, saved *topology.Topology) bool {
	if len(d.Config.Caches) == 0 || d.SharesServer(saved) || topologyAddresses(saved).hasAny(fileAddresses(d.Config)) {
		return true
	}
	if slices.ContainsFunc(d.AskCaches(ctx), func(s CacheState) bool { return s.IsProcessOf(saved) }) {
		return true
	}
	return slices.ContainsFunc(d.Config.Shards, func(sh config.Shard) bool {
		return d.askShard(ctx, sh.DSN, readOnly, saved).served
	})
}
