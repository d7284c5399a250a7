package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/deployment"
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

	err    error    // that ended the gathering
	failed endpoint // where connecting has failed; the zero value if err is of a statement
	at     endpoint

	settings
	pooled    bool // dsn leads to a transaction pooler
	noSession bool // and directDSN too
	host      origin.HostFacts
	holds     string             // the shard as which it was installed
	cluster   *topology.Identity // that has installed it
	mayMute   bool               // the role may keep triggers from firing
	streamErr error              // of a replication connection
	replicas  []error            // of each of the file's

	sqlUsers []sqlUser // of the SQL endpoint

	tables      []table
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
	oid  uint32             // of its table; 0: there is none
	keys [][]keyspace.Field // that would fit, if the keyspace is refused
	rows origin.TableFacts  // only if its table is about to be recorded as sharded over several shards
}

// settings is the answer to settingsSQL. Names are quoted.
type settings struct {
	Server         string // the same for all databases of one server
	Address        string // as the server knows itself; empty behind a Unix socket
	Port           int
	Version        int
	Release        string
	Database, Role string
	Encoding       string

	Replication, CreatesSchemas bool
	Schema                      *schema // ringside; nil: there is none
	OwnsPublication             bool    // or there is none
	LargeObjects                bool    // of the application

	WALLevel, SlotKeep, Synchronous string
	MaxSlots, MaxSenders, Senders   int
	MaxPrepared                     int
	Slots                           []slot
	// Connections is max_connections, of which Reserved are not for ringside, and Others in use by other programs.
	Connections, Reserved, Others int
	RoleLimit, DatabaseLimit      int // -1: none
}

type schema struct {
	Owner              string
	OwnerIsSuperuser   bool
	Usable             bool // the role may use what is installed, and create what is not
	AsShard, AsCatalog bool // what is installed
}

type slot struct {
	Name         string
	Active, Here bool // Here: it is of this database
}

// settingsSQL looks ringside's relations up in pg_class, since to_regclass fails without USAGE on their schema. $1 and
// $2 say whether the database is to be a shard, and the catalog. A stream of ringside's without a slot is not
// counted: it is the trial of another shard of the same server.
const settingsSQL = `select json_build_object(
	'server', concat(extract(epoch from pg_postmaster_start_time()), ':', current_setting('port')),
	'address', host(inet_server_addr()), 'port', current_setting('port')::int,
	'version', current_setting('server_version_num')::int,
	'release', split_part(current_setting('server_version'), ' ', 1),
	'database', quote_ident(d.datname), 'role', quote_ident(r.rolname), 'encoding', getdatabaseencoding(),
	'replication', r.rolreplication or r.rolsuper, 'createsSchemas', has_database_privilege(d.oid, 'create'),
	'schema', (select json_build_object('owner', quote_ident(o.rolname), 'ownerIsSuperuser', o.rolsuper,
			'asShard', v.oid is not null, 'asCatalog', c.oid is not null,
			'usable', has_schema_privilege(n.oid, 'usage')
				and (not $1::boolean or coalesce(has_table_privilege(v.oid, 'update'),
					has_schema_privilege(n.oid, 'create')))
				and (not $2::boolean or coalesce(has_table_privilege(c.oid, 'update'),
					has_schema_privilege(n.oid, 'create'))))
		from pg_namespace n
		left join pg_class v on v.relnamespace = n.oid and v.relname = 'view'
		left join pg_class c on c.relnamespace = n.oid and c.relname = 'catalog'
		join pg_roles o on o.oid = coalesce(v.relowner, c.relowner, n.nspowner)
		where n.nspname = 'ringside'),
	'ownsPublication', not exists (select from pg_publication
		where pubname = '` + cdc.Publication + `' and not pg_has_role(pubowner, 'usage')),
	'largeObjects', exists (select from pg_largeobject_metadata l
		where obj_description(l.oid, 'pg_largeobject') is distinct from 'ringside.forwarding'),
	'walLevel', current_setting('wal_level'), 'slotKeep', current_setting('max_slot_wal_keep_size', true),
	'synchronous', current_setting('synchronous_standby_names'),
	'maxSlots', current_setting('max_replication_slots')::int, 'maxSenders', current_setting('max_wal_senders')::int,
	'maxPrepared', current_setting('max_prepared_transactions')::int,
	'senders', (select count(*) from pg_stat_replication s where s.application_name <> 'ringside changes'
		or exists (select from pg_replication_slots where active_pid = s.pid)),
	'slots', (select json_agg(json_build_object('name', slot_name, 'active', active, 'here', database = d.datname)
		order by slot_name) from pg_replication_slots),
	'connections', current_setting('max_connections')::int,
	'reserved', current_setting('superuser_reserved_connections')::int
		+ coalesce(current_setting('reserved_connections', true)::int, 0),
	'others', (select count(*) from pg_stat_activity
		where datid is not null and usesysid is not null and application_name not like 'ringside%'),
	'roleLimit', case when r.rolsuper then -1 else r.rolconnlimit end,
	'databaseLimit', case when r.rolsuper then -1 else d.datconnlimit end)::text
from pg_database d, pg_roles r where d.datname = current_database() and r.rolname = current_user`

func (db *database) gather(ctx context.Context, d *deployment.Deployment, f *facts) error {
	conn, err := db.connect(ctx, d)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	err = read(ctx, conn, func() error { return queryJSON(ctx, conn, &db.settings, settingsSQL, db.shard, db.catalog) })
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
	if db.Schema != nil && db.Schema.AsShard && db.Schema.Usable {
		if err := read(ctx, conn, func() error { return db.readView(ctx, conn) }); err != nil {
			return err
		}
	}
	// Managed services grant this right in ways that the catalogs do not show, so it is tried.
	db.mayMute = read(ctx, conn, func() error {
		_, err := conn.Exec(ctx, `set local session_replication_role = replica`)
		return err
	}) == nil
	if err := db.readTables(ctx, conn, f); err != nil {
		return err
	}
	if p := f.cfg.Postgres; p != nil {
		err := read(ctx, conn, func() error { return queryJSON(ctx, conn, &db.sqlUsers, sqlUsersSQL, userNames(p)) })
		if err != nil {
			return err
		}
		db.trySQLUsers(ctx, d, p.Users)
	}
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
	conf, err := pgpool.Configure(string(dsn), pgpool.Options{Standby: true, ApplicationName: application})
	if err != nil {
		return err
	}
	conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

func (db *database) readTables(ctx context.Context, conn *pgx.Conn, f *facts) error {
	names := []string{}
	for _, ks := range db.keyspaces {
		names = append(names, ks.Table)
	}
	var answer struct {
		Tables []table
		OIDs   map[string]uint32
	}
	var reviews []origin.TableReview
	err := read(ctx, conn, func() (err error) {
		if err = queryJSON(ctx, conn, &answer, tablesSQL, names); err != nil {
			return err
		}
		if reviews, err = origin.ReviewTables(ctx, conn, db.name, db.keyspaces); err != nil || !f.follows(db) {
			return err
		}
		db.publication, err = cdc.ReviewPublication(ctx, conn, db.Version, db.keyspaces)
		return err
	})
	if err != nil {
		return err
	}
	db.tables, db.served = answer.Tables, map[string]served{}
	for i, ks := range db.keyspaces {
		s := served{TableReview: reviews[i], oid: answer.OIDs[ks.Table]}
		switch t := db.table(s.oid); {
		case t == nil:
		case s.Refusal != nil:
			err = read(ctx, conn, func() (err error) {
				s.keys, _, err = origin.TableKeys(ctx, conn, ks.Table)
				return err
			})
		case t.SchemaUsable && f.spread(ks) && !f.exists && db.Schema.usable():
			err = read(ctx, conn, func() (err error) {
				s.rows, err = origin.InspectTable(ctx, conn, origin.TableQuery{Table: ks.Table, Sample: ks.ShardBy})
				return err
			})
		}
		if err != nil {
			return fmt.Errorf("table %s: %w", ks.Table, err)
		}
		db.served[ks.Name] = s
	}
	return nil
}

// usable reports whether nothing about an existing schema stands in the way.
func (s *schema) usable() bool { return s == nil || s.Usable }

// code returns the SQLSTATE of an error; empty if it is not the server's.
func code(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Code
	}
	return ""
}
