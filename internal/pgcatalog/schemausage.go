package pgcatalog

// This file decides which roles need USAGE on the schema ringside. A grant that a sidecar makes for the SQL port looks
// like an operator's, so the sidecar marks it by a second one: SELECT on UsageMarker, which PUBLIC may read anyway.
// The mark follows its role through a rename or a dump, and only marked grants are ever revoked.

// UsageMarker is the view whose privileges mark the sidecars' own grants.
const UsageMarker = "ringside.plain_vnode"

// AssumedSQL returns a query for the OIDs of the roles that another query gives, and of all that these reach by SET
// ROLE.
func AssumedSQL(roles string) string { return reachSQL(roles, MaySetSQL) }

// reachSQL is AssumedSQL for the rows m of pg_auth_members that meet any condition.
func reachSQL(roles, follow string) string {
	return `(with recursive reached (oid) as ((` + roles + `)
		union select m.roleid from reached a join pg_catalog.pg_auth_members m on m.member = a.oid where ` + follow + `)
	select oid from reached)`
}

// granteesSQL returns a query for the roles in the privileges of one of ringside's relations. It needs no USAGE.
func granteesSQL(relation string) string {
	return `(select x.grantee from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace,
		pg_catalog.aclexplode(c.relacl) x
	where n.nspname = 'ringside' and c.relname = '` + relation + `' and x.grantee not in (0, c.relowner))`
}

// usageGranteesSQL gives the roles that were granted USAGE themselves, each with whether it may grant that to others.
const usageGranteesSQL = `(select x.grantee, x.is_grantable from pg_catalog.pg_namespace n, pg_catalog.aclexplode(n.nspacl) x
	where n.nspname = 'ringside' and x.privilege_type = 'USAGE' and x.grantee <> 0)`

// needingUsageSQL returns a query for the roles that need USAGE, with all that they inherit from or may assume.
// These are the users of another query, the owners of sharded tables, the roles that may dump ringside's tables, and
// those that an operator has let grant it.
func needingUsageSQL(users string) string {
	return reachSQL(users+`
	union select c.relowner from pg_catalog.pg_trigger t join pg_catalog.pg_class c on c.oid = t.tgrelid
		where t.tgname = 'ringside_guard'
	union `+granteesSQL("view")+`
	union select g.grantee from `+usageGranteesSQL+` g where g.is_grantable`, MaySetSQL+" or "+MayInheritSQL)
}

// RevocableUsageSQL returns a query for the OIDs of the roles that have a marked grant, and need it no longer. Every
// role that has USAGE and can log in counts as a user, since another sidecar's file may list it.
func RevocableUsageSQL() string {
	const users = `select r.oid from pg_catalog.pg_roles r, pg_catalog.pg_namespace n
	where n.nspname = 'ringside' and r.rolcanlogin and pg_catalog.has_schema_privilege(r.oid, n.oid, 'usage')`
	return `(` + granteesSQL("plain_vnode") + ` except ` + needingUsageSQL(users) + `)`
}

// SpareUsageSQL returns a query for a JSON array of the roles, quoted, that have an unmarked grant and do not need it,
// among those that the users named by $1 are members of. Earlier releases have granted USAGE to all of these.
func SpareUsageSQL() string {
	const users = `select oid from pg_catalog.pg_roles where rolname = any ($1::text[])`
	spare := reachSQL(users, "true") + ` intersect select g.grantee from ` + usageGranteesSQL + ` g
	except ` + granteesSQL("plain_vnode") + ` except ` + needingUsageSQL(users)
	return `select to_json(array(select a.oid::regrole::text from (` + spare + `) a(oid) order by 1))::text`
}
