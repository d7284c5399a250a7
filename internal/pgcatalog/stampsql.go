package pgcatalog

// RoleDefaultsSQL are the row versions of the default settings that apply in this database.
const RoleDefaultsSQL = `select s.xmin from pg_db_role_setting s
	where s.setdatabase in (0, (select d.oid from pg_database d where d.datname = current_database()))`

// StampSQL sums up the row versions of all that routing reads, and of the rights and types that shape a result. DDL
// that changes pg_depend or pg_index in a way that matters changes one of these too. Its value is stored in
// ringside.home_catalog, where released builds compare it with their own. So further catalogs go into resultCatalogs.
const StampSQL = `with relation as (select r.version, r.oid, r.relkind from (` + userRelationsSQL + `) r),
` + lastingSchemasSQL + `
select count(*) || '/' || coalesce(sum(hashtextextended(version::text, 0)), 0) from (
	select r.version from relation r
	union all select a.xmin from relation r join pg_attribute a on a.attrelid = r.oid and a.attnum > 0
		where r.relkind in ('r', 'p', 'v', 'm', 'f')
	union all select f.xmin from relation r join pg_attrdef f on f.adrelid = r.oid
	union all select w.xmin from relation r join pg_rewrite w on w.ev_class = r.oid
	union all select p.xmin from relation r join pg_policy p on p.polrelid = r.oid
	union all select h.xmin from relation r join pg_inherits h on h.inhrelid = r.oid
	union all select t.xmin from relation r join pg_trigger t on t.tgrelid = r.oid and not t.tgisinternal
	union all select p.xmin from schema s join pg_proc p on p.pronamespace = s.oid and p.oid >= 16384
	union all select k.xmin from pg_constraint k
		where k.oid >= 16384 and (k.contype = 'f' or k.contypid <> 0)
			and (k.connamespace in (select oid from schema)) is true
	union all ` + sharedObjectsSQL + `
	union all select d.xmin from (` + vouchedSQL + `) d
) versions`

// WholeStampSQL is StampSQL with the resultCatalogs that it lacks. If they have rows to sum up, that sum and a plus
// sign come first.
var WholeStampSQL = `select concat((select sum(hashtextextended(v.xmin::text, 0)) || '+' from (` +
	resultCatalogVersionsSQL() + `) v), (` + StampSQL + `))`

// sharedObjectsSQL continues a query that has lastingSchemasSQL. It lists the row versions of objects that belong to no
// table.
const sharedObjectsSQL = `select c.xmin from pg_cast c where c.oid >= 16384
	union all select o.xmin from pg_operator o where o.oid >= 16384
	union all select s.xmin from schema s
	union all select y.xmin from pg_type y where y.oid >= 16384 and y.typrelid = 0 and y.typelem = 0
		and (y.typnamespace in (select oid from schema)) is true
	union all select a.xmin from pg_class c join pg_attribute a on a.attrelid = c.oid where c.oid >= 16384 and c.relkind = 'c'
	union all select e.xmin from pg_enum e
	union all select p.xmin from pg_proc p where p.oid < 16384 and p.proacl is not null
	union all select r.xmin from pg_subscription_rel r
	union all ` + RoleDefaultsSQL

const lastingSchemasSQL = `schema as (select n.oid, n.xmin from pg_namespace n where n.nspname !~ '^pg_(toast_)?temp_')`

// SetUpStampSQL changes with all that can leave a shard without a trigger or a grant that ringside keeps there. It
// costs a fraction of StampSQL, since it leaves out columns and functions. It has the shard's epoch because the
// trigger of a cached table is dropped only at the epoch that says so.
const SetUpStampSQL = `select concat(count(*), '/', sum(hashtext(v.version))) from (
	select t.xmin::text from pg_trigger t where not t.tgisinternal
	union all select concat(c.oid, c.relname, c.relnamespace, c.relowner, c.relacl, c.relrowsecurity, c.relpersistence)
		from pg_class c where c.relkind in ('r', 'p', 'f') and c.oid >= 16384 and c.relpersistence <> 't'
	union all select x.xmin::text from pg_index x where x.indexrelid >= 16384 and (x.indisunique or x.indisexclusion)
	union all select h.xmin::text from pg_inherits h
	union all select n.xmin::text from pg_namespace n
	union all select m.xmin::text from pg_auth_members m
	union all select concat(r.oid, r.rolname, r.rolsuper, r.rolinherit) from pg_roles r
	union all select exists (select from ringside.owner_changed)::text
	union all select 'origin' where ` + hasOriginSQL + `
	union all select w.epoch::text from ringside.view w
		where exists (select from pg_trigger t
			where t.tgname = 'ringside_report_any_change' or t.tgname like 'ringside_report_%_values')) v (version)`

// ActivitySQL gives a text that stays the same for as long as no transaction ends on the server, apart from those that
// the WAL reader has counted as its own (CountedReportSQL). Until then no catalog can have changed. Each transaction
// that ends raises xmax, or leaves the list of those that run.
const ActivitySQL = `select pg_catalog.concat(extract(epoch from pg_catalog.pg_postmaster_start_time()), ' ',
	pg_catalog.current_database(), ' ',
	pg_catalog.pg_snapshot_xmax(s)::text::int8 - (select pg_catalog.count(*) from pg_catalog.pg_snapshot_xip(s))
	- coalesce((select (w.report ->> 'commits')::int8 from ringside.watcher w), 0))
from pg_catalog.pg_current_snapshot() s`

// ConfiguredActivitySQL is ActivitySQL that also changes when the server reads its configuration files.
const ConfiguredActivitySQL = `select pg_catalog.concat((` + ActivitySQL + `), ' ', pg_catalog.pg_conf_load_time())`

// CountedReportSQL follows a new value of ringside.watcher.report, in a transaction that changes no catalog and has no
// other such update.
const CountedReportSQL = ` || pg_catalog.jsonb_build_object('commits', coalesce((report ->> 'commits')::int8, 0) + 1)`
