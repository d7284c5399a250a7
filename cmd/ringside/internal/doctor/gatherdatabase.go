package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/deployment"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const application = "ringside doctor"

// The SQLSTATEs that have cures of their own.
const (
	codePassword      = "28P01"
	codeAuthorization = "28000"
	codeNoDatabase    = "3D000"
	codePrivilege     = "42501"
	codeTooMany       = "53300"
	codeLocked        = "55P03"
)

// database is what a shard's or the catalog's database says.
type database struct {
	name, entry    string // entry is in the file
	shard, catalog bool
	dsn, directDSN string
	budget         int
	keyspaces      []*keyspace.Keyspace // whose tables it must have
	cached         []string             // the cluster's cached tables
	cachesNew      bool                 // the cluster caches every table that it can

	err    error    // that ended the gathering
	failed endpoint // where connecting has failed; the zero value if err is of a statement
	at     endpoint

	pgcatalog.Server
	pooled    bool // dsn leads to a transaction pooler
	noSession bool // and directDSN too
	host      origin.HostFacts
	holds     string             // the shard as which it was installed
	cluster   *topology.Identity // that has installed it
	streamErr error              // of a replication connection
	replicas  []error            // of each of the file's

	sqlUsers []sqlUser // of the SQL endpoint
	// spareGrants are the roles, quoted, that have USAGE on the schema ringside without needing it.
	spareGrants []string
	server      string // pgpool.Identify by the dsn
	resultsErr  error  // of the queries of the catalogs that cached results need

	roles pgcatalog.ServerRoles // only if there are several shards
	// unlikeHome is what keeps its sessions from getting the home shard's defaults.
	unlikeHome []*pgcatalog.Difference

	template pgcatalog.Template // only of the home shard, and for Script

	defs *pgcatalog.Definitions // nil unless it is a shard
	// values estimates, by table and column, how many different ones there are. It is read only on the home shard.
	values      map[uint32]map[string]float64
	contents    contents
	served      map[string]served // by the name of a keyspace
	publication cdc.PublicationReview
}

// endpoint is where a connection string leads, without its password.
type endpoint struct {
	key                  string // dsn or direct_dsn
	host, database, role string
	port                 uint16
	hasPassword          bool // in the string, in PGPASSWORD or in a password file
}

func endpointOf(key, dsn string) endpoint {
	c, err := pgx.ParseConfig(dsn)
	if err != nil {
		return endpoint{key: key}
	}
	return endpoint{
		key: key, host: c.Host, port: c.Port, database: c.Database, role: c.User, hasPassword: c.Password != "",
	}
}

// served is what a database says of a keyspace.
type served struct {
	origin.TableReview
	table *table       // nil: its name leads to none, or to a view or the like
	found bool         // its name leads to a relation
	rows  fetch.Sample // only if its table is about to be recorded as sharded over several shards
}

type table = pgcatalog.Table

func (db *database) gather(ctx context.Context, d *deployment.Deployment, f *facts) error {
	conn, err := db.connect(ctx, d)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	var users []string
	if f.cfg.Postgres != nil {
		users = userNames(f.cfg.Postgres)
	}
	db.Server, err = fetch.Server(ctx, conn, users)
	if err != nil || origin.CheckVersion(db.name, db.Version) != nil {
		return err
	}
	err = read(ctx, conn, func() (err error) {
		db.host, err = origin.ReadHost(ctx, conn)
		return err
	})
	if err != nil || !db.shard {
		return err
	}
	if len(f.topology.Shards) > 1 {
		if db.roles, err = fetch.Roles(ctx, conn); err != nil {
			return err
		}
	}
	if f.forScript && db.name == f.topology.Home() {
		err := read(ctx, conn, func() error { return queryJSON(ctx, conn, &db.template, pgcatalog.TemplateSQL, users) })
		if err != nil {
			return err
		}
	}
	if db.Schema != nil && db.Schema.AsShard && db.usable() {
		if err := read(ctx, conn, func() error { return db.readView(ctx, conn) }); err != nil {
			return err
		}
	}
	if err := db.readTables(ctx, conn, f); err != nil {
		return err
	}
	if db.contents, err = f.readContents(ctx, conn, db); err != nil {
		return err
	}
	if f.cfg.Postgres != nil {
		err := read(ctx, conn, func() error { return queryJSON(ctx, conn, &db.sqlUsers, pgpool.UsersSQL, users) })
		if err != nil {
			return err
		}
		err = read(ctx, conn, func() error {
			return queryJSON(ctx, conn, &db.spareGrants, pgcatalog.SpareUsageSQL(), users)
		})
		if err != nil {
			return err
		}
		db.tryMainPath(ctx, d, conn, f)
	}
	db.compareDefaults(ctx, d, f)
	if f.follows(db) && !db.noSession && db.Senders < db.MaxSenders && !f.ownSlot(db).Active {
		db.streamErr = cdc.TryStream(ctx, db.directDSN)
	}
	for _, dsn := range f.cfg.Shard(db.name).Replicas {
		db.replicas = append(db.replicas, tryReplica(ctx, dsn))
	}
	return nil
}

// connect tries both connection strings, and returns a session by the direct one.
func (db *database) connect(ctx context.Context, d *deployment.Deployment) (*pgx.Conn, error) {
	session := deployment.Session{Name: application, ReadOnly: true}
	db.at = endpointOf("dsn", db.dsn)
	conn, err := d.Connect(ctx, db.dsn, session)
	if err == nil {
		db.server, _ = pgpool.Identify(ctx, conn) // fetch.Server finds a function that is withheld
	}
	if db.pooled = err == nil && pgpool.Shared(conn); err == nil && db.directDSN != db.dsn {
		_ = conn.Close(ctx) // it has only read
		db.at = endpointOf("direct_dsn", db.directDSN)
		conn, err = d.Connect(ctx, db.directDSN, session)
	}
	if err != nil {
		db.failed = db.at
		return nil, err
	}
	db.noSession = pgpool.Shared(conn)
	return conn, nil
}

// read runs do in a read-only transaction of its own. A session's settings would not hold behind a pooler, and a short
// transaction gives up its locks soon.
func read(ctx context.Context, conn *pgx.Conn, do func() error) error {
	_, err := conn.Exec(ctx, `begin read only; set local lock_timeout = '1s'; set local jit = off`)
	if err == nil {
		err = do()
	}
	if _, ended := conn.Exec(ctx, `rollback`); err == nil {
		return ended
	}
	return err
}

// queryJSON decodes the one value that a statement returns.
func queryJSON[T any](ctx context.Context, conn *pgx.Conn, into *T, sql string, args ...any) error {
	var text string
	if err := conn.QueryRow(ctx, sql, args...).Scan(&text); err != nil {
		return err
	}
	return json.Unmarshal([]byte(text), into)
}

func (db *database) readView(ctx context.Context, conn *pgx.Conn) error {
	var encoded []byte
	err := conn.QueryRow(ctx, `select shard, topology from ringside.view`).Scan(&db.holds, &encoded)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if cluster, unreadable := topology.Identify(encoded); unreadable == nil {
		db.cluster = &cluster
	}
	return err
}

func tryReplica(ctx context.Context, dsn config.DSN) error {
	conn, err := pgpool.Connect(ctx, string(dsn), pgpool.Options{Standby: true, ApplicationName: application})
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

func (db *database) readTables(ctx context.Context, conn *pgx.Conn, f *facts) error {
	var reviews []origin.TableReview
	err := read(ctx, conn, func() (err error) {
		if db.defs, err = fetch.Definitions(ctx, conn, fetch.Parts{Guards: true, IfFree: true, Code: true}); err != nil {
			return err
		}
		if db.name == f.topology.Home() {
			err = queryJSON(ctx, conn, &db.values, pgcatalog.DistinctValuesSQL)
		}
		if err == nil && f.follows(db) {
			db.publication, err = cdc.ReviewPublication(ctx, conn, db.Version, db.keyspaces)
		}
		if err == nil {
			reviews, err = origin.ReviewTables(ctx, conn, db.name, db.keyspaces)
		}
		return err
	})
	if err != nil {
		return err
	}
	all := make([]served, len(db.keyspaces))
	sampled, columns := make([]*table, len(all)), make([]string, len(all))
	for i, ks := range db.keyspaces {
		t := db.defs.Find(ks.Table)
		if all[i] = (served{TableReview: reviews[i], found: t != nil}); t == nil || !t.IsTable() {
			continue
		}
		all[i].table = t
		if reviews[i].Refusal == nil && t.Access.UsesSchema && f.spread(ks) && !f.exists && db.usable() {
			sampled[i], columns[i] = t, ks.ShardBy
		}
	}
	return read(ctx, conn, func() error {
		samples, err := fetch.Samples(ctx, conn, sampled, columns)
		db.served = map[string]served{}
		for i, ks := range db.keyspaces {
			all[i].rows = samples[i]
			db.served[ks.Name] = all[i]
		}
		return err
	})
}

// usable reports whether nothing about an existing schema ringside stands in the way.
func (db *database) usable() bool {
	s := db.Schema
	return s == nil || (s.ServesShard || !db.shard) && (s.ServesCatalog || !db.catalog)
}

// tables returns the application's tables, without partitions and those of extensions, by their short names.
func (db *database) tables() []*table {
	all := slices.DeleteFunc(slices.Clone(db.defs.Tables), func(t *table) bool {
		return !t.IsTable() || t.Partition || t.Extension && !t.HasGuard && !t.HasReferenceGuard
	})
	slices.SortFunc(all, func(a, b *table) int { return strings.Compare(db.defs.Short(a), db.defs.Short(b)) })
	return all
}
