package pgcatalog

import "strings"

// resultCatalog is a system catalog in which any change may alter the cached results of any table.
type resultCatalog struct {
	name string
	// versions is a query of the row versions by which a poll notices a change. It gives no row for what initdb has
	// made, so that most databases keep the stamps and the keys of results that released builds compute. It is empty
	// if StampSQL or ProfileSQL notices the change.
	versions string
}

// resultCatalogs is the one list for both ways in which a change of these catalogs is noticed: a commit through a
// sidecar looks at their counters (CreateResultCatalogsSQL), and a poll at their rows (WholeStampSQL).
var resultCatalogs = []resultCatalog{
	{name: "pg_authid"},
	{name: "pg_auth_members"},
	{name: "pg_database"},
	{name: "pg_db_role_setting"},
	{name: "pg_enum"},
	{name: "pg_operator"},
	{name: "pg_cast"},
	{name: "pg_inherits"},
	{name: "pg_policy"},
	{name: "pg_subscription_rel"},
	userRowsOf("pg_collation"),
	userRowsOf("pg_conversion"),
	userRowsOf("pg_opclass"),
	userRowsOf("pg_amop"),
	userRowsOf("pg_amproc"),
	userRowsOf("pg_extension"),
	userRowsOf("pg_ts_config"),
	{"pg_replication_origin", `select x.xmin from pg_replication_origin x`}, // see LacksReplicaTriggerSQL
	// A superuser may alter the built-in dictionaries and mappings too. A dropped mapping shows only in their number:
	// initdb gives each configuration 19.
	{"pg_ts_dict", `select x.xmin from pg_ts_dict x where x.oid >= 16384 or ` + afterInitdbSQL},
	{"pg_ts_config_map", `select x.xmin from pg_ts_config_map x where x.mapcfg >= 16384 or ` + afterInitdbSQL + `
	union all select count(*)::text::xid from pg_ts_config_map x where x.mapcfg < 16384
		having count(*) <> 19 * (select count(*) from pg_ts_config c where c.oid < 16384)`},
}

func userRowsOf(catalog string) resultCatalog {
	return resultCatalog{catalog, `select x.xmin from ` + catalog + ` x where x.oid >= 16384`}
}

// afterInitdbSQL is the condition that the row x is newer than PL/pgSQL, which initdb installs after text search.
const afterInitdbSQL = `x.xmin::text::int8 > coalesce((select min(p.xmin::text::int8) from pg_proc p
		where p.proname = 'plpgsql_call_handler' and p.oid < 16384), 0)`

// resultCatalogVersionsSQL lists the row versions of all resultCatalogs that have a query for them.
func resultCatalogVersionsSQL() string {
	var queries []string
	for _, c := range resultCatalogs {
		if c.versions != "" {
			queries = append(queries, c.versions)
		}
	}
	return strings.Join(queries, "\n\tunion all ")
}

// CreateResultCatalogsSQL defines the function that gives the list to ringside.keeps_definitions.
func CreateResultCatalogsSQL() string {
	var names []string
	for _, c := range resultCatalogs {
		names = append(names, "pg_catalog."+c.name)
	}
	return `create or replace function ringside.result_catalogs() returns pg_catalog.regclass[]
language sql stable as $$ select '{` + strings.Join(names, ",") + `}'::pg_catalog.regclass[] $$;
grant execute on function ringside.result_catalogs() to public;
`
}
