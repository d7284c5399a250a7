package origin

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard"
)

// What the schema needs of the database that it is installed in, and what it does to that database's other users.

// Versions of PostgreSQL, as server_version_num has them.
const (
	oldestServer = 140000 // serves rows
	fullServer   = 150000 // does everything
)

// VersionError says that a shard's server is too old for ringside. Nothing was changed there.
type VersionError struct {
	Shard   string
	Version int // server_version_num
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("shard %s runs PostgreSQL %d, and ringside needs %d or newer: upgrade the server",
		e.Shard, e.Version/10000, oldestServer/10000)
}

// CheckVersion returns a *VersionError if a server of that server_version_num cannot be a shard.
func CheckVersion(name string, version int) error {
	if version < oldestServer {
		return &VersionError{Shard: name, Version: version}
	}
	return nil
}

// Warnings returns what an operator should know of a database that is a shard, or is to become one. Each warning names
// its cure. It changes nothing.
func Warnings(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	var h host
	err := conn.QueryRow(ctx, hostSQL).Scan(&h.version, &h.database, &h.createsInSchema, &h.strays, &h.publications)
	if err != nil {
		return nil, err
	}
	return h.warnings(), nil
}

// host is what Warnings judges. Names are quoted.
type host struct {
	version         int
	database        string
	createsInSchema bool     // the role's new tables land in the schema ringside
	strays          []string // the application's tables there
	publications    []string // those FOR ALL TABLES
}

// straysSQL lists the application's tables and views in the schema ringside.
var straysSQL = `select pg_catalog.quote_ident(c.relname) from pg_catalog.pg_class c
where c.relnamespace = pg_catalog.to_regnamespace('ringside') and c.relkind in ('r', 'p', 'v', 'm', 'f')
	and ` + shard.ResolveTableSQL(`'ringside.' || c.relname`) + ` is not null order by 1`

// startingPathSQL is the search path that the role's sessions begin with. Those of ringside then set their own.
const startingPathSQL = `(select reset_val from pg_catalog.pg_settings where name = 'search_path')`

// chosenPathsSQL lists the settings of search_path for this role or database, as "search_path=...".
const chosenPathsSQL = `select c from pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) c
where s.setdatabase in (0, (select oid from pg_catalog.pg_database where datname = current_database()))
	and s.setrole in (0, (select oid from pg_catalog.pg_roles where rolname = session_user)) and c ~ '^search_path='`

// hostSQL looks for the setting that keepSearchPath makes, since this session may be older than that.
var hostSQL = `select current_setting('server_version_num')::int, pg_catalog.quote_ident(current_database()),
	pg_catalog.to_regnamespace('ringside') is not null
		and pg_catalog.replace(` + startingPathSQL + `, '$user', session_user) ~ '^"?ringside"? *(,|$)'
		and 'search_path=public' not in (` + chosenPathsSQL + `),
	array(` + straysSQL + `),
	array(select pg_catalog.quote_ident(pubname) from pg_catalog.pg_publication where puballtables order by 1)`

// warnings is pure.
func (h host) warnings() (list []string) {
	if h.version < fullServer {
		list = append(list, fmt.Sprintf("PostgreSQL %d serves rows, but changes made outside ringside are not "+
			"invalidated, and stay unseen for a keyspace's ttl: upgrade to %d or newer",
			h.version/10000, fullServer/10000))
	}
	if pgcatalog.Untested(h.version) {
		list = append(list, fmt.Sprintf("this build of ringside is not tested with PostgreSQL %d: use a build that is, "+
			"or test your application first", h.version/10000))
	}
	if h.createsInSchema {
		list = append(list, fmt.Sprintf("tables that this role creates without a schema's name land in the schema "+
			`ringside: run "alter role current_user in database %s set search_path = public" as that role`, h.database))
	}
	if len(h.strays) > 0 {
		list = append(list, fmt.Sprintf("the schema ringside holds tables of the application (%s), which dropping it "+
			`would drop too: move each by "alter table ringside.NAME set schema public"`, strings.Join(h.strays, ", ")))
	}
	if len(h.publications) > 0 {
		list = append(list, fmt.Sprintf("publication %s is FOR ALL TABLES and so includes the schema ringside, which "+
			"stops a subscriber that lacks those tables: publish the application's tables or schemas instead, or "+
			"create that schema on the subscriber (pg_dump --schema-only -n ringside)", strings.Join(h.publications, ", ")))
	}
	return list
}

func (p *pool) warnOfDatabase(ctx context.Context, conn *pgx.Conn) {
	list, err := Warnings(ctx, conn)
	if err != nil {
		p.log.Warn("the database's set-up could not be checked", "shard", p.name, "error", err)
	}
	for _, warning := range list {
		p.log.Warn("the database's set-up needs attention", "shard", p.name, "warning", warning)
	}
}

// SearchPathComment is the comment on the table ringside.schema_version in a database where ringside has set its role's
// search_path. Nothing else tells that setting from one that an operator has made.
const SearchPathComment = "ringside has set the search_path of the role ringside in this database"

// keepSearchPath comes before the first installation. The default search path is "$user", public, so for a role named
// ringside the new schema would take the place of public, and get the application's next tables. The role is given the
// path that it had in effect. A path that was chosen, or a schema that the application uses already, is left alone.
func (p *pool) keepSearchPath(ctx context.Context, tx pgx.Tx) (set bool, err error) {
	var due bool
	var database string
	err = tx.QueryRow(ctx, `select session_user = 'ringside' and current_user = session_user
	and `+startingPathSQL+` = '"$user", public' and not exists (`+chosenPathsSQL+`)
	and coalesce(pg_catalog.has_schema_privilege(pg_catalog.to_regnamespace('public'), 'create'), false)
	and not exists (`+straysSQL+`)
	and not exists (select from pg_catalog.pg_depend d
		where d.refclassid = 'pg_catalog.pg_namespace'::regclass and d.refobjid = pg_catalog.to_regnamespace('ringside')
			and d.classid <> 'pg_catalog.pg_class'::regclass),
	pg_catalog.quote_ident(current_database())`).Scan(&due, &database)
	if err != nil || !due {
		return false, err
	}
	statement := `alter role ringside in database ` + database + ` set search_path = public`
	err = execApart(ctx, tx, statement)
	if code(err) == codeNotPermitted {
		return false, nil // Warnings names the cure
	}
	if err == nil {
		p.log.Info("set the role's search_path, so that its new tables are not created in the schema ringside",
			"shard", p.name, "by", statement)
	}
	return err == nil, err
}
