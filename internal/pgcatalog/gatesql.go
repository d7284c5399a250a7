package pgcatalog

import (
	"fmt"
	"strconv"
	"strings"
)

// RolesStampSQL changes with all that ProfileSQL says of roles, and with the rights to the catalogs that it reads. Any
// role that may run ProfileSQL may run it, under any search path. Its value has no space.
const RolesStampSQL = `select pg_catalog.concat_ws('/',
	(select pg_catalog.sum(pg_catalog.hashtextextended(pg_catalog.concat(r.oid, r.rolname, r.rolsuper, r.rolinherit), 0))
		from pg_catalog.pg_roles r),
	(select pg_catalog.sum(pg_catalog.hashtextextended(pg_catalog.concat(m.xmin), 0)) from pg_catalog.pg_auth_members m),
	(select pg_catalog.sum(pg_catalog.hashtextextended(pg_catalog.concat(c.xmin), 0)) from pg_catalog.pg_class c
		where c.oid operator(pg_catalog.=) any ('{pg_catalog.pg_roles, pg_catalog.pg_auth_members, pg_catalog.pg_database,
			pg_catalog.pg_class, pg_catalog.pg_rewrite, pg_catalog.pg_proc, pg_catalog.pg_operator,
			pg_catalog.pg_cast}'::pg_catalog.regclass[]::pg_catalog.oid[])),
	(select d.datdba from pg_catalog.pg_database d where d.datname operator(pg_catalog.=) pg_catalog.current_database()))`

// StampedProfileSQL gives the values of RolesStampSQL, ShapingSettingsSQL and ProfileSQL, each in a line.
const StampedProfileSQL = `select pg_catalog.string_agg(line, pg_catalog.decode('0a', 'hex') order by n) from (values
	(1, pg_catalog.convert_to((` + RolesStampSQL + `), 'UTF8')),
	(2, (` + ShapingSettingsSQL + `)),
	(3, (` + ProfileSQL + `))) lines (n, line)`

// HasSecretSQL says whether the shard has the secret of cached results, and the role may read it.
const HasSecretSQL = `select coalesce(has_table_privilege(to_regclass('ringside.result_secret'), 'select'), false)`

func secretVersionSQL(hasSecret bool) string {
	if !hasSecret {
		return `''`
	}
	return `coalesce((select s.xmin::text from ringside.result_secret s), '')`
}

// AllStampsSQL gives WholeStampSQL, SetUpStampSQL, RolesStampSQL, the row version of the secret, and the times in
// microseconds at which the server has started and has read its configuration files.
func AllStampsSQL(hasSecret bool) string {
	return `select (` + WholeStampSQL + `), (` + SetUpStampSQL + `), (` + RolesStampSQL + `), ` +
		secretVersionSQL(hasSecret) + `,
	(extract(epoch from pg_postmaster_start_time()) * 1e6)::int8, (extract(epoch from pg_conf_load_time()) * 1e6)::int8`
}

// Inventory lists the objects that a gate watches. A gate is a statement whose value stays the same, in one session,
// for as long as AllStampsSQL does, and whose cost does not grow with the tables.
type Inventory struct {
	Relations []uint32 // in ascending order, without temporary and TOAST ones
	Types     []uint32 // that belong to no relation, and are no arrays
	HasSecret bool
}

// InventorySQL gives the Relations and Types of an Inventory.
const InventorySQL = `select array(select c.oid from pg_class c
		where c.oid >= 16384 and c.relpersistence <> 't' and c.relnamespace <> 'pg_toast'::regnamespace order by 1),
	array(select y.oid from pg_type y where y.oid >= 16384 and y.typrelid = 0 and y.typelem = 0 order by 1)`

// newest is the number of relations above the watermark. A transaction may commit a new relation after others have
// committed some with higher OIDs.
const newest = 32

// watermark returns the OID above which GateSQL looks for new relations and types. CensusSQL does so up to it.
func (v Inventory) watermark() uint32 {
	if len(v.Relations) <= newest {
		return FirstUserOID - 1
	}
	return v.Relations[len(v.Relations)-1-newest]
}

// GateSQL must be kept prepared, with pg_catalog alone in the search path. Its value is a text.
//
// The server reads the literal 'now' when it analyzes a statement. It analyzes a prepared one again after DDL of any
// relation that is a regclass constant in it, and after any DDL of a schema, an operator or an operator family. Such a
// constant takes no lock, and may stand for a dropped relation. Row versions stand for the other objects.
func (v Inventory) GateSQL() string {
	return fmt.Sprintf(`select concat_ws(' ', 'now'::timestamptz, array[%[1]s]::regclass[] is null, pg_conf_load_time(),
	(select w.epoch from ringside.view w), exists (select from ringside.owner_changed), (%[4]s),
	count(*), sum(hashtextextended(v.xmin::text, 0))) from (
	select c.xmin from pg_class c where c.oid > '%[3]d' and c.relpersistence <> 't'
	union all select y.xmin from pg_type y where y.oid > '%[3]d' and y.typrelid = 0 and y.typelem = 0
	union all select y.xmin from pg_type y where y.oid = any (array[%[2]s]::oid[])
	union all select k.xmin from pg_constraint k where k.contypid >= 16384
	union all select p.xmin from pg_proc p where p.oid >= 16384
	union all select c.xmin from pg_cast c where c.oid >= 16384
	union all select e.xmin from pg_enum e
	union all select r.xmin from pg_subscription_rel r
	union all select s.xmin from pg_db_role_setting s) v`,
		literals(v.Relations), literals(v.Types), v.watermark(), RolesStampSQL)
}

// CensusSQL completes GateSQL by the rare changes that would cost each poll too much to find:
//
//   - a new relation or type with a low OID, as after a long transaction or a wraparound of the counter;
//   - the end of an inheritance that has no columns;
//   - the rights of a built-in function;
//   - text search, collations and the other resultCatalogs that have a query of their own;
//   - the comments of vouchedSQL;
//   - the secret of cached results.
func (v Inventory) CensusSQL() string {
	return fmt.Sprintf(`select concat_ws(' ', %[2]s,
	(select count(*) || '/' || sum(c.oid::int8) from pg_class c where c.oid between 16384 and '%[1]d'),
	(select count(*) || '/' || sum(y.oid::int8) from pg_type y where y.oid between 16384 and '%[1]d'),
	count(*), sum(hashtextextended(v.xmin::text, 0))) from (
	select h.xmin from pg_inherits h
	union all select p.xmin from pg_proc p where p.proacl is not null
	union all select d.xmin from (%[3]s) d
	union all %[4]s) v`,
		v.watermark(), secretVersionSQL(v.HasSecret), vouchedSQL, resultCatalogVersionsSQL())
}

// literals returns OIDs as quoted literals, with commas between.
func literals(oids []uint32) string {
	quoted := make([]string, len(oids))
	for i, oid := range oids {
		quoted[i] = "'" + strconv.FormatUint(uint64(oid), 10) + "'"
	}
	return strings.Join(quoted, ",")
}
