package deployment

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/sidecar/topology"
)

// identifyTimeout bounds one call of IdentifyShard, IdentifyReplica or IdentifyCatalog.
const identifyTimeout = 10 * time.Second

// Database is what a connection string was found to lead to.
type Database struct {
	// Instance is the same for all ways to one database of one running server, and differs for its copies.
	Instance string
	// Topology is the shard's copy, or the catalog's; nil if the database has none.
	Topology *topology.Topology
	// Shard is the name under which it was set up; empty if it is no shard.
	Shard string
	// Current says that the shard has had a topology from the catalog since its server started. Otherwise it may be an
	// old backup.
	Current bool
}

// IdentifyShard reads what a primary's database holds. It opens one connection, outside of any budget, and gives each
// host perHost to answer.
func IdentifyShard(ctx context.Context, dsn string, perHost time.Duration) (Database, error) {
	return identify(ctx, dsn, pgpool.Options{ConnectTimeout: perHost}, readView)
}

// IdentifyReplica is IdentifyShard for a standby.
func IdentifyReplica(ctx context.Context, dsn string, perHost time.Duration) (Database, error) {
	return identify(ctx, dsn, pgpool.Options{ConnectTimeout: perHost, Standby: true}, readView)
}

// IdentifyCatalog is IdentifyShard for a catalog. Unlike a catalog's client, it installs nothing.
func IdentifyCatalog(ctx context.Context, dsn string, perHost time.Duration) (Database, error) {
	read := func(ctx context.Context, conn *pgx.Conn, db *Database) (err error) {
		db.Topology, err = ReadCatalog(ctx, conn)
		return err
	}
	return identify(ctx, dsn, pgpool.Options{ConnectTimeout: perHost}, read)
}

func identify(
	ctx context.Context, dsn string, o pgpool.Options, read func(context.Context, *pgx.Conn, *Database) error,
) (db Database, err error) {
	o.ApplicationName, o.ForceApplicationName = "ringside topology", true
	o.Unprepared = true
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	conn, err := pgpool.Connect(ctx, dsn, o)
	if err != nil {
		return db, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	const instance = `select concat(extract(epoch from pg_catalog.pg_postmaster_start_time()), ' ', current_database())`
	if err := conn.QueryRow(ctx, instance).Scan(&db.Instance); err != nil {
		return db, err
	}
	err = read(ctx, conn, &db)
	return db, err
}

func readView(ctx context.Context, conn *pgx.Conn, db *Database) error {
	var installed, recorded bool
	err := conn.QueryRow(ctx, `select pg_catalog.to_regclass('ringside.view') is not null,
pg_catalog.to_regprocedure('ringside.cache_valid_from()') is not null`).Scan(&installed, &recorded)
	if err != nil || !installed {
		return err
	}
	current := `false`
	if recorded {
		current = `coalesce(epoch >= ringside.cache_valid_from(), false)`
	}
	var encoded []byte
	err = conn.QueryRow(ctx, `select shard, topology, `+current+` from ringside.view`).Scan(&db.Shard, &encoded, &db.Current)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err == nil && len(encoded) > 0 {
		db.Topology, err = topology.Decode(encoded)
	}
	return err
}

// Belongs says why db is not the named shard of t's cluster. The empty name stands for the catalog.
func (db Database) Belongs(t *topology.Topology, shard string) error {
	switch {
	case db.Topology == nil && shard == "":
		return errors.New("its database holds no catalog")
	case db.Topology == nil:
		return errors.New("its database is no shard")
	case !t.Identity().SameCluster(db.Topology.Identity()):
		return fmt.Errorf("its database belongs to %v, and not to %v", db.Topology.Identity(), t.Identity())
	case db.Shard != shard:
		return fmt.Errorf("its database is shard %s", db.Shard)
	}
	return nil
}
