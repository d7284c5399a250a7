package uninstall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/topology"
)

// SQLSTATEs.
const (
	codeNotPermitted     = "42501"
	codeLockNotAvailable = "55P03"
	codeCancelled        = "57014"
	codeDeadlock         = "40P01"
)

// patience is how long one step waits for the transactions of others.
const patience = time.Minute

var session = deployment.Session{Name: "ringside uninstall", StatementTimeout: patience, LockTimeout: patience}

// database is one PostgreSQL database: a shard, the catalog, or both.
type database struct {
	conn     *pgx.Conn
	key      string   // the same by whichever address it is reached
	location string   // for people
	shards   []string // the names under which the topology or the configuration has it
	catalog  bool     // it is the configuration's catalog

	// The two halves of the schema ringside, which are installed independently.
	asShard, asCatalog half
	shardName          string // as the database itself says; empty: it does not
	slot               string // that was followed last
}

// half is the tables of a shard, or those of the catalog.
type half struct {
	installed bool
	claimed   bool               // a cluster has used them. A copy of the schema alone is not claimed.
	topology  *topology.Topology // that they hold, or nil
	foreign   bool               // they are another cluster's
}

func (h half) ours() bool { return h.installed && !h.foreign }

func (db *database) String() string {
	uses := each.Map(db.shards, func(name string) string { return "shard " + name })
	if db.catalog {
		uses = append(uses, "the catalog")
	}
	return strings.Join(uses, " and ") + " (" + db.location + ")"
}

// openCatalog reads the cluster's topology from the catalog, if that has one. It reports whether the survey can go on.
func (s *survey) openCatalog(ctx context.Context) bool {
	db, err := s.openDatabase(ctx, deployment.CatalogDSN(s.d.Config))
	if err != nil {
		s.plan.refuse("the catalog, which lists the cluster's servers, cannot be read (%v): start it, or correct "+
			"catalog.dsn", err)
		return false
	}
	if s.catalog, db.catalog = db, true; db.asCatalog.topology != nil {
		if err := s.d.CheckCluster(ctx, db.asCatalog.topology); err != nil && !errors.As(err, &s.copy) {
			s.plan.refuse("%v", err)
			return false
		}
		s.topology = db.asCatalog.topology
	}
	return true
}

// openShards connects to the shards of the topology and of the configuration, and decides whose each database is.
func (s *survey) openShards(ctx context.Context) {
	cfg := s.d.Config
	var shards []topology.Shard
	if s.topology != nil {
		shards = slices.Clone(s.topology.Shards)
	}
	current := len(shards)
	for _, sh := range cfg.Shards {
		if s.topology == nil || s.topology.ShardIndex(sh.Name) < 0 {
			shards = append(shards, topology.Shard{Name: sh.Name})
		}
	}
	for i, sh := range shards {
		db, err := s.openDatabase(ctx, deployment.DirectDSN(cfg, sh))
		switch {
		case err == nil:
			db.shards = each.AppendNew(db.shards, sh.Name)
		case cfg.Shard(sh.Name).DSN == "":
			s.plan.refuse("shard %s, which the file does not list, cannot be read (%v): start it, or list it under "+
				"shards with a dsn that has its password", sh.Name, err)
		case i >= current:
			s.plan.refuse("shard %s, which is not in the cluster, cannot be read (%v): start it, or take it out of "+
				"the file", sh.Name, err)
		default:
			s.plan.refuse("shard %s cannot be read (%v): start it, or correct its dsn", sh.Name, err)
		}
	}
	for _, db := range s.databases {
		db.judge(s.topology)
	}
}

// newerCopy returns the newest topology that the cluster's shards hold, if it is newer than the one in use; else nil.
func (s *survey) newerCopy() *topology.Topology {
	var newest *topology.Topology
	for _, db := range s.databases {
		if t := db.asShard.topology; t != nil && db.asShard.ours() && t.Epoch > cmp.Or(newest, s.topology).Epoch {
			newest = t
		}
	}
	return newest
}

// The tables of a half are known by their columns too, since an application may have a schema ringside of its own.
const halvesSQL = `with c as (
	select c.relname, array(select attname::text from pg_attribute where attrelid = c.oid) as columns
	from pg_class c where c.relnamespace = to_regnamespace('ringside') and c.relkind = 'r')
select concat_ws(' ', extract(epoch from pg_postmaster_start_time()), current_setting('port'), current_database()),
	exists (select from c where relname = 'view' and columns @> '{one,shard,epoch,phase,topology}'),
	exists (select from c where relname = 'catalog' and columns @> '{one,epoch,digest,topology}')`

// openDatabase connects to a database and reads what it says of itself. One that is open already is returned again.
func (s *survey) openDatabase(ctx context.Context, dsn string) (*database, error) {
	conn, err := s.d.Connect(ctx, dsn, session)
	if err != nil {
		return nil, err
	}
	cc := conn.Config()
	db := &database{conn: conn, location: net.JoinHostPort(cc.Host, strconv.Itoa(int(cc.Port))) + "/" + cc.Database}
	err = db.read(ctx, func(tx pgx.Tx) error { return db.readHalves(ctx, tx) })
	i := slices.IndexFunc(s.databases, func(other *database) bool { return other.key == db.key })
	if err == nil && i < 0 {
		s.databases = append(s.databases, db)
		return db, nil
	}
	_ = conn.Close(ctx) // it has only read
	if pgcatalog.SQLState(err) == codeNotPermitted {
		return nil, fmt.Errorf("%w; the dsn must name the role that installed ringside", err)
	}
	if err != nil {
		return nil, err
	}
	return s.databases[i], nil
}

func (db *database) readHalves(ctx context.Context, tx pgx.Tx) error {
	err := tx.QueryRow(ctx, halvesSQL).Scan(&db.key, &db.asShard.installed, &db.asCatalog.installed)
	if err == nil && db.asCatalog.installed {
		db.asCatalog.topology, err = deployment.ReadCatalog(ctx, tx.Conn())
		db.asCatalog.claimed = db.asCatalog.topology != nil
	}
	if err != nil || !db.asShard.installed {
		return err
	}
	var encoded []byte
	err = tx.QueryRow(ctx, `select shard, topology, coalesce((select slot from ringside.cdc), '') from ringside.view`).
		Scan(&db.shardName, &encoded, &db.slot)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if db.asShard.claimed = true; err == nil && len(encoded) > 0 {
		db.asShard.topology, err = topology.Decode(encoded)
	}
	return err
}

// judge decides which halves belong to another cluster than t's, which may be nil. Pure.
func (db *database) judge(t *topology.Topology) {
	shard, catalog := &db.asShard, &db.asCatalog
	shard.foreign = shard.claimed && !belongs(shard.topology, t, slices.Contains(db.shards, db.shardName))
	catalog.foreign = catalog.claimed && !belongs(catalog.topology, t, db.catalog)
	// An unclaimed half goes with the other one, unless the configuration names it.
	shard.foreign = shard.foreign || !shard.claimed && catalog.foreign && len(db.shards) == 0
	catalog.foreign = catalog.foreign || !catalog.claimed && shard.foreign && !db.catalog
}

// belongs reports whether a stored topology is one of t's cluster. Format 1 has no id, so there the database must also
// be what the cluster takes it for, or know one of its cache servers. Pure.
func belongs(stored, t *topology.Topology, expected bool) bool {
	if t == nil {
		return false
	}
	if stored == nil {
		return expected
	}
	return stored.Identity().SameCluster(t.Identity()) && (stored.ID() != "" || expected || stored.SharesServer(t))
}

// read runs do in a read-only transaction in which only the system's names are visible, so that the server prints all
// others with their schema.
func (db *database) read(ctx context.Context, do func(tx pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, db.conn, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `set local search_path = pg_catalog, pg_temp; set local quote_all_identifiers = off;
set local row_security = off; set local jit = off; set local lock_timeout = '5s'`)
		if err != nil {
			return err
		}
		return do(tx)
	})
}

// collect returns the rows of a query as structs.
func collect[T any](ctx context.Context, tx pgx.Tx, sql string, args ...any) ([]T, error) {
	rows, _ := tx.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}
