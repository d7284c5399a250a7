package schemacopy

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard/origin"
)

// home is what the home shard's schema needs of a database. Names are quoted.
type home struct {
	Shard      string
	Major      int
	Locale     string // as options of CREATE DATABASE
	Roles      []string
	Extensions []string
	Installer  string    // the role that owns ringside's objects
	Settings   []setting // of the database, which pg_dump leaves out
}

type setting struct {
	Role        string // empty: it is for all
	Name, Value string // unquoted
}

// target is what the new database has. Names are quoted.
type target struct {
	Database, Owner string
	Locale          string
	Roles           []string // of the server
	Extensions      []string // that the server can create
	Schemas         []string
	Objects         []string // the first few that are not part of an extension
	SidecarRole     string
	SidecarRights   []string // the roles whose privileges SidecarRole has
	Mark            string   // the comment that an earlier copy has left
}

const (
	homeSQL = `with here as (select oid from pg_database where datname = current_database())
select json_build_object('shard', (select shard from ringside.view),
	'major', current_setting('server_version_num')::int / 10000, 'locale', ` + pgcatalog.LocaleSQL + `,
	'roles', array(select quote_ident(rolname) from pg_roles where oid in ` + pgcatalog.RolesSQL + ` order by 1),
	'extensions', array(select quote_ident(extname) from pg_extension order by 1),
	'installer', (select relowner::regrole from pg_class where oid = 'ringside.view'::regclass),
	'settings', (select json_agg(json_build_object('role', coalesce(nullif(s.setrole, 0)::regrole::text, ''),
			'name', split_part(c, '=', 1), 'value', substr(c, strpos(c, '=') + 1)))
		from pg_db_role_setting s, unnest(s.setconfig) c where s.setdatabase = (table here)))::text`

	targetSQL = `select json_build_object('database', quote_ident(current_database()), 'locale', ` + pgcatalog.LocaleSQL + `,
	'owner', (select datdba::regrole from pg_database where datname = current_database()),
	'roles', array(select quote_ident(rolname) from pg_roles),
	'extensions', array(select quote_ident(name) from pg_available_extensions),
	'schemas', array(select quote_ident(nspname) from pg_namespace),
	'objects', array(select i.type || ' ' || i.identity from (` + pgcatalog.ObjectsSQL + `) o,
		pg_identify_object(o.classid, o.objid, 0) i order by i.schema = 'ringside', i.type <> 'table', 1 limit 3),
	'sidecarRole', quote_ident($1),
	'sidecarRights', array(select quote_ident(r.rolname) from pg_roles r, pg_roles s
		where s.rolname = $1 and pg_has_role(s.oid, r.oid, 'usage')),
	'mark', (select obj_description(c.oid, 'pg_class') from pg_class c join pg_namespace n on n.oid = c.relnamespace
		where n.nspname = 'ringside' and c.relname = 'view'))::text`
)

func describeHome(ctx context.Context, conn *pgx.Conn, name string) (h home, err error) {
	var text []byte
	if err = conn.QueryRow(ctx, homeSQL).Scan(&text); err == nil {
		err = json.Unmarshal(text, &h)
	}
	if pgcatalog.SQLState(err) == "42P01" || err == nil && h.Shard != name {
		return h, errors.New("its dsn leads to another database from this host: give its address in --copy-from")
	}
	return h, err
}

// describeTarget first waits for another copy to the same database, so that it sees what that one has made.
func describeTarget(ctx context.Context, tx pgx.Tx, sidecarRole string) (t target, err error) {
	if _, err := tx.Exec(ctx, `select pg_advisory_xact_lock($1, 0)`, int32(origin.LockSchema)); err != nil {
		return t, err
	}
	var text []byte
	if err := tx.QueryRow(ctx, targetSQL, sidecarRole).Scan(&text); err != nil {
		return t, err
	}
	err = json.Unmarshal(text, &t)
	return t, err
}
