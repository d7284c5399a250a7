package shard

// ownRelations are the tables and views that ringside keeps in its schema, on a shard or in the catalog.
const ownRelations = `'{balancer,catalog,cdc,change,decision,driver,fingerprint,forwarding,key_ownership,load,move,` +
	`incarnation,restore_point,home_catalog,home_defaults,owner_moving,result_secret,held_view,unguarded_vnode,` +
	`move_part,muted_trigger,outbox,override,owner,owner_changed,owner_digest,owner_summary,ownership,part,` +
	`plain_vnode,reference_change,reference_copy,reference_version,schema_version,served_keyspace,sharded_table,` +
	`key_stamp,rest,shard_column_number,table_change,view,watcher,` +
	`id_mark,sequence_check,wal_timeline,given_id,drawn_id,unique_key}'::pg_catalog.name[]`

// OwnRelationsSQL is an SQL array of the names of ringside's tables and views in the schema ringside.
const OwnRelationsSQL = ownRelations

// GuardTriggerSQL, ReportTriggerSQL and OwnTriggerSQL are SQL conditions on the one pg_trigger of a query: the trigger
// is part of the guard of a sharded table, reports keys to the SQL endpoint, or does either or guards a reference
// table.
const (
	GuardTriggerSQL = `(tgname in ('ringside_guard', 'ringside_guard_deferred', 'ringside_guard_truncate', ` +
		`'ringside_guard_unique') and ` + ownTriggerFunction + `)`
	ReportTriggerSQL = `(pg_catalog.starts_with(tgname, 'ringside_report_') and ` + ownTriggerFunction + `)`
	OwnTriggerSQL    = `(` + GuardTriggerSQL + ` or ` + ReportTriggerSQL + ` or ` + referenceTriggerSQL + `)`

	referenceTriggerSQL = `(tgname in ('ringside_reference', 'ringside_reference_statement') and ` +
		ownTriggerFunction + `)`
	ownTriggerFunction = `exists (select from pg_catalog.pg_proc rs_p
	join pg_catalog.pg_namespace rs_n on rs_n.oid = rs_p.pronamespace
	where rs_p.oid = tgfoid and rs_n.nspname = 'ringside'
		and rs_p.proname in ('guard', 'guard_truncate', 'guard_reference', 'note_unique', 'report', 'report_change',
			'report_values'))`
)

// ResolveTableSQL returns a scalar SQL expression for the relation that a keyspace's table text names: a regclass, or
// null if there is none. param is an SQL expression for that text, "name" or "schema.name" without quotes, such as $1.
// A text with more dots names no relation.
//
// A name without a schema is looked up along the role's search_path. The result is never one of ringside's own
// relations, although the default path of a role named ringside has their schema first. An application's table that
// was created in that schema is still found, unless the path names another one before it.
func ResolveTableSQL(param string) string {
	// The schemas lead the join, since thousands of them may each have a table of that name.
	return `(select rs_c.oid::pg_catalog.regclass
from (select pg_catalog.string_to_array((` + param + `)::pg_catalog.text, '.')::pg_catalog.name[]) as rs_t(parts),
	pg_catalog.unnest(case pg_catalog.cardinality(rs_t.parts) when 2 then rs_t.parts[1:1]
		when 1 then pg_catalog.array_append(pg_catalog.current_schemas(false), 'ringside') end)
		with ordinality as rs_s(name, place),
	lateral (select rs_x.oid, rs_x.relname from pg_catalog.pg_class rs_x
		where rs_x.relname = rs_t.parts[pg_catalog.cardinality(rs_t.parts)] and rs_x.relnamespace = (
			select rs_n.oid from pg_catalog.pg_namespace rs_n where rs_n.nspname = rs_s.name) offset 0) as rs_c
where not (rs_s.name = 'ringside' and rs_c.relname = any (` + ownRelations + `))
order by rs_s.place limit 1)`
}
