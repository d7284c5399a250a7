package pgcatalog

// setNamesSQL lists, in lower case, the names with a dot that roles and databases set for this database. The condition
// that ends it may be continued; s is the row of pg_db_role_setting.
const setNamesSQL = `select pg_catalog.lower(n) as name
	from pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) c, pg_catalog.split_part(c, '=', 1) n
	where pg_catalog.strpos(n, '.') > 0 and s.setdatabase in (0,
		(select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database()))`

// notForUsersSQL lists the settings of loaded modules that an ordinary role may not set.
const notForUsersSQL = `select pg_catalog.lower(p.name) from pg_catalog.pg_settings p where p.context <> 'user'`

// DefaultSourcesSQL gives DefaultSources as JSON. It needs pg_catalog alone in the search path.
//
// No catalog lists a custom setting that only the configuration files have. So the query also looks for the names that
// functions, views, policies, defaults and constraints pass to current_setting, whose OIDs are 2077 and 3294.
const DefaultSourcesSQL = `with ` + extensionSettingsSQL + `, module as (
	select r.name, r.boot_val as boot, p.context <> 'user' as privileged
	from registered r join pg_settings p on lower(p.name) = r.name
	where p.context in ('user', 'superuser') and r.name !~ '^plpgsql[.]'
), stored (tree) as (
	select concat(w.ev_action, w.ev_qual) from pg_rewrite w where w.oid >= 16384
	union all select concat(p.polqual, p.polwithcheck) from pg_policy p
	union all select f.adbin::text from pg_attrdef f
	union all select k.conbin::text from pg_constraint k where k.contype = 'c'
	union all select t.tgqual::text from pg_trigger t where t.tgqual is not null and t.tgname !~ '^ringside_'
	union all select y.typdefaultbin::text from pg_type y where y.typdefaultbin is not null
	union all select concat(p.prosqlbody, p.proargdefaults) from pg_proc p where p.oid >= 16384
)
select json_build_object('locale', ` + LocaleSQL + `,
	'modules', (select json_agg(json_build_object('name', m.name, 'boot', coalesce(m.boot, ''),
		'privileged', m.privileged)) from module m),
	'custom', array((` + setNamesSQL + `
		union select lower(m[1]) from pg_proc p, regexp_matches(p.prosrc,
			'current_setting[[:space:]]*[(][[:space:]]*''+([[:alnum:]_]+[.][[:alnum:]_.]+)''', 'gi') m
		where p.oid >= 16384 and strpos(lower(p.prosrc), 'current_setting') > 0)
		except ` + notForUsersSQL + `),
	'trees', array(select distinct m[1] from stored s,
			regexp_matches(s.tree collate "C", ':funcid (?:2077|3294) [^{]*([{]CONST [^}]*[}])', 'g') m
		where strpos(s.tree collate "C", ':funcid 2077 ') + strpos(s.tree collate "C", ':funcid 3294 ') > 0),
	'version', concat_ws(' ', extract(epoch from pg_postmaster_start_time()),
		(select sum(hashtextextended(s::text, 0)) from pg_db_role_setting s where s.setdatabase in (0,
			(select d.oid from pg_database d where d.datname = current_database()))),
		(select sum(hashtextextended(concat(r.oid, r.rolname), 0)) from pg_roles r
			where r.oid in (select setrole from pg_db_role_setting))))::text`

// ReloadedSQL gives when the session has last read the configuration files, in microseconds. Sessions differ a little.
// It is no part of DefaultSourcesSQL, because a server may withhold its function.
const ReloadedSQL = `select (extract(epoch from pg_catalog.pg_conf_load_time()) * 1e6)::pg_catalog.int8`

// FoundSQL gives the Locale and the Custom of a Found as JSON, in a bytea.
const FoundSQL = `select pg_catalog.convert_to(pg_catalog.json_build_object('locale', ` + LocaleSQL + `,
	'custom', array(select o.name from (` + setNamesSQL + `
			and s.setrole in (0, (select r.oid from pg_catalog.pg_roles r where r.rolname = session_user))) o
		where o.name not in (` + notForUsersSQL + `)))::pg_catalog.text, 'UTF8')`

// ValuesSQL gives a row for each name in the bytea array $1: the session's value in UTF-8, and in the database's
// encoding. It reads no catalog. SQL_ASCII has no conversion, so its values stay as they are.
const ValuesSQL = `select pg_catalog.convert_to(v, case when e = 'SQL_ASCII' then e else 'UTF8' end),
	pg_catalog.convert_to(v, e)
from pg_catalog.getdatabaseencoding() e, pg_catalog.unnest($1::pg_catalog.bytea[]) with ordinality n (name, place),
	pg_catalog.current_setting(pg_catalog.convert_from(n.name, 'UTF8'), true) v
order by n.place`
