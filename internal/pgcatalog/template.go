package pgcatalog

// Template is what another server needs before it can take a database's schema. Names are unquoted.
type Template struct {
	Database, Owner string
	Role            string       // of the session
	Locale          string       // as options of CREATE DATABASE
	Roles           []ServerRole // that the database needs, and those that they are members of
	Extensions      []Extension  // in the order of their creation
}

// Extension is an installed extension.
type Extension struct{ Name, Schema, SchemaOwner string }

const (
	// LocaleSQL gives the locale as options of CREATE DATABASE.
	// It reads the columns of ICU and the built-in provider by JSON, since their names depend on the version.
	LocaleSQL = `(select format('encoding %L lc_collate %L lc_ctype %L', getdatabaseencoding(), d.datcollate, d.datctype)
		|| case j ->> 'datlocprovider'
			when 'i' then format(' locale_provider icu icu_locale %L', coalesce(j ->> 'datlocale', j ->> 'daticulocale'))
			when 'b' then format(' locale_provider builtin builtin_locale %L', j ->> 'datlocale') else '' end
		|| coalesce(' icu_rules ' || quote_literal(j ->> 'daticurules'), '')
		from pg_database d, to_jsonb(d) j where d.datname = current_database())`

	// ObjectsSQL lists what is in the user's schemas, apart from extensions.
	ObjectsSQL = `select d.classid, d.objid from pg_depend d join pg_namespace n on n.oid = d.refobjid
		where d.refclassid = 'pg_namespace'::regclass and n.nspname !~ '^(pg_|information_schema$)'
			and d.classid not in ('pg_extension'::regclass, 'pg_default_acl'::regclass)
			and not exists (select from pg_depend e where (e.classid, e.objid, e.deptype) = (d.classid, d.objid, 'e'))`

	// RolesSQL lists the OIDs of the roles that the schema names. It asks the catalogs for owners too, since
	// pg_shdepend omits the role that initdb has made.
	RolesSQL = `(with object as (` + ObjectsSQL + `),
		here as (select oid from pg_database where datname = current_database())
		select s.refobjid from pg_shdepend s where s.dbid = (table here) and s.refclassid = 'pg_authid'::regclass
			and s.classid <> all ('{pg_largeobject,pg_publication,pg_subscription,pg_extension}'::regclass[])
			and not exists (select from pg_depend e where (e.classid, e.objid, e.deptype) = (s.classid, s.objid, 'e'))
		union select relowner from pg_class where (tableoid, oid) in (table object)
		union select proowner from pg_proc where (tableoid, oid) in (table object)
		union select setrole from pg_db_role_setting where setdatabase = (table here))`

	// TemplateSQL gives a Template as JSON. $1 are the names of further roles to describe.
	TemplateSQL = `with recursive extension as (
	select e.oid, e.extname, n.nspname, n.nspowner from pg_extension e join pg_namespace n on n.oid = e.extnamespace
	where e.extname <> 'plpgsql'
), needed (oid) as (
	select r.oid from pg_roles r
	where r.oid in ` + RolesSQL + ` or r.rolname = any ($1::text[]) or r.rolname = current_user
		or r.oid in (select datdba from pg_database where datname = current_database() union select nspowner from extension)
	union select m.roleid from needed n join pg_auth_members m on m.member = n.oid
)
select json_build_object('database', current_database(), 'role', current_user, 'locale', ` + LocaleSQL + `,
	'owner', (select pg_get_userbyid(datdba) from pg_database where datname = current_database()),
	'roles', (select json_agg(` + serverRoleSQL + ` order by r.rolname)
		from needed n join pg_roles r on r.oid = n.oid where r.rolname !~ '^pg_'),
	'extensions', (select json_agg(json_build_object('name', extname, 'schema', nspname,
		'schemaOwner', pg_get_userbyid(nspowner)) order by oid) from extension))::text`
)
