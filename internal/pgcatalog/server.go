package pgcatalog

// NewestTested is the newest major version of PostgreSQL on which the system tests have run.
const NewestTested = 18

// Untested reports whether a server_version_num is of a later major version than NewestTested.
func Untested(version int) bool { return version/10000 > NewestTested }

// Server is what a database says of its server, of itself and of the session's role. Names are quoted.
type Server struct {
	Instance       string // the same for all databases of one server
	Address        string // as the server knows itself; empty behind a Unix socket
	Port           int
	Version        int // server_version_num
	Release        string
	Database, Role string
	Encoding       string

	Replication, CreatesSchemas bool       // the role's rights
	ReadsAllStats               bool       // the role has the rights of pg_read_all_stats
	MayMute                     bool       // as of Role; ServerSQL leaves it out
	Withheld                    Withheld   // likewise
	Schema                      *OwnSchema // nil: there is none
	OwnsPublication             bool       // named ringside, or there is none
	Users                       []User     // that were asked about, in their order

	WALLevel, SlotKeep, Synchronous string
	MaxSlots, MaxSenders, Senders   int
	MaxPrepared                     int
	Slots                           []Slot
	Standbys                        []Standby
	// Connections is max_connections, of which Reserved are not for ringside, and Others in use by other programs.
	Connections, Reserved, Others int
	RoleLimit, DatabaseLimit      int // of connections; -1: none
}

// OwnSchema is the schema ringside.
type OwnSchema struct {
	Owner              string
	OwnerIsSuperuser   bool
	AsShard, AsCatalog bool // what is installed
	ForSQL             bool // a sidecar with the SQL port has set the shard up
	// ServesShard and ServesCatalog say that the role may use that part if it is installed, or else create it.
	ServesShard, ServesCatalog bool
}

// User is a role that clients of the SQL port log in as.
type User struct {
	Name             string
	Exists, MayLogIn bool
}

// Slot is a replication slot.
type Slot struct {
	Name, Plugin string // Plugin is empty for a physical slot
	Active, Here bool   // Here: it is of this database
}

// Standby is a physical standby that streams from the server.
type Standby struct {
	Name    string // its application_name
	Address string // from which it has connected; empty for a Unix socket, or without Server.ReadsAllStats
}

// InstanceSQL is the expression for Server.Instance.
const InstanceSQL = `concat(extract(epoch from pg_postmaster_start_time()), ':', current_setting('port'))`

// ServerSQL gives a Server as JSON. $1 are the names of its Users. It looks ringside's relations up in pg_class, since
// to_regclass fails without USAGE on their schema. A stream of ringside's without a slot is not counted: it is the
// trial of another shard of the same server. Standbys leave out logical replication, whose senders have a database,
// and backups and WAL archivers, which replay nothing. Without pg_read_all_stats only their names tell the latter.
const ServerSQL = `select json_build_object(
	'instance', ` + InstanceSQL + `,
	'address', host(inet_server_addr()), 'port', current_setting('port')::int,
	'version', current_setting('server_version_num')::int,
	'release', split_part(current_setting('server_version'), ' ', 1),
	'database', quote_ident(d.datname), 'role', quote_ident(r.rolname), 'encoding', getdatabaseencoding(),
	'replication', r.rolreplication or r.rolsuper, 'createsSchemas', has_database_privilege(d.oid, 'create'),
	'schema', (select json_build_object('owner', quote_ident(o.rolname), 'ownerIsSuperuser', o.rolsuper,
			'asShard', v.oid is not null, 'asCatalog', c.oid is not null,
			'forSQL', exists (select from pg_class i where i.relnamespace = n.oid and i.relname = 'owner_away'),
			'servesShard', has_schema_privilege(n.oid, 'usage')
				and coalesce(has_table_privilege(v.oid, 'update'), has_schema_privilege(n.oid, 'create')),
			'servesCatalog', has_schema_privilege(n.oid, 'usage')
				and coalesce(has_table_privilege(c.oid, 'update'), has_schema_privilege(n.oid, 'create')))
		from pg_namespace n
		left join pg_class v on v.relnamespace = n.oid and v.relname = 'view'
		left join pg_class c on c.relnamespace = n.oid and c.relname = 'catalog'
		join pg_roles o on o.oid = coalesce(v.relowner, c.relowner, n.nspowner)
		where n.nspname = 'ringside'),
	'ownsPublication', not exists (select from pg_publication
		where pubname = 'ringside' and not pg_has_role(pubowner, 'usage')),
	'users', (select json_agg(json_build_object('name', quote_ident(u.name), 'exists', o.oid is not null,
			'mayLogIn', o.rolcanlogin) order by u.place)
		from unnest($1::text[]) with ordinality u (name, place) left join pg_roles o on o.rolname = u.name),
	'walLevel', current_setting('wal_level'), 'slotKeep', current_setting('max_slot_wal_keep_size', true),
	'synchronous', current_setting('synchronous_standby_names'),
	'maxSlots', current_setting('max_replication_slots')::int, 'maxSenders', current_setting('max_wal_senders')::int,
	'maxPrepared', current_setting('max_prepared_transactions')::int,
	'senders', (select count(*) from pg_stat_replication s where s.application_name <> 'ringside changes'
		or exists (select from pg_replication_slots where active_pid = s.pid)),
	'readsAllStats', pg_has_role('pg_read_all_stats', 'usage'),
	'standbys', (select json_agg(json_build_object('name', s.application_name, 'address', host(s.client_addr))
			order by s.application_name, s.client_addr)
		from pg_stat_replication s
		where exists (select from pg_stat_activity a where a.pid = s.pid and a.datid is null)
			and (s.state is null or s.state = 'streaming' and s.replay_lsn is not null)
			and s.application_name not in ('pg_basebackup', 'pg_receivewal', 'barman_receive_wal',
				'barman_streaming_backup')),
	'slots', (select json_agg(json_build_object('name', slot_name, 'plugin', plugin, 'active', active,
		'here', database = d.datname) order by slot_name) from pg_replication_slots),
	'connections', current_setting('max_connections')::int,
	'reserved', current_setting('superuser_reserved_connections')::int
		+ coalesce(current_setting('reserved_connections', true)::int, 0),
	'others', (select count(*) from pg_stat_activity
		where datid is not null and usesysid is not null and application_name not like 'ringside%'),
	'roleLimit', case when r.rolsuper then -1 else r.rolconnlimit end,
	'databaseLimit', case when r.rolsuper then -1 else d.datconnlimit end)::text
from pg_database d, pg_roles r where d.datname = current_database() and r.rolname = current_user`

// InstalledSQL tells whether the schema ringside has a relation with a column. It sees what the last holder of an
// advisory lock has made, while to_regclass may answer from the session's cache.
func InstalledSQL(relation, column string) string {
	return `select exists (select from pg_catalog.pg_attribute where attname = '` + column + `' and attrelid = (
	select oid from pg_catalog.pg_class where relname = '` + relation + `' and relnamespace = (
		select oid from pg_catalog.pg_namespace where nspname = 'ringside')))`
}
