package pgcatalog

// This file has what a proposal of a layout needs beyond the definitions.

// ViewsSQL gives the JSON of the views' definitions by schema.name, as one bytea. Only pg_catalog may be in the search
// path, so that all names are qualified.
const ViewsSQL = `select convert_to(coalesce(json_object_agg(n.nspname || '.' || c.relname, pg_get_viewdef(c.oid)),
	'{}')::text, 'UTF8') from pg_class c join pg_namespace n on n.oid = c.relnamespace
where c.relkind = 'v' and c.relpersistence <> 't' and n.nspname not in ('pg_catalog', 'information_schema', 'ringside')`

// DistinctValuesSQL gives as JSON the estimated number of each column's values, by the table's OID and its own name.
const DistinctValuesSQL = `select coalesce(json_object_agg(oid, columns), '{}')::text from (
	select c.oid, json_object_agg(z.attname,
		case when z.n_distinct < 0 then -z.n_distinct * c.reltuples else z.n_distinct end)
	from pg_stats z join pg_namespace n on n.nspname = z.schemaname
	join pg_class c on (c.relnamespace, c.relname) = (n.oid, z.tablename) where c.oid >= 16384 group by c.oid
) t (oid, columns)`

// TableBytesSQL gives as JSON the size of each table that is not empty, by its OID.
const TableBytesSQL = `select coalesce(json_object_agg(oid, pg_table_size(oid)), '{}')::text from pg_class
where relkind = 'r' and relpersistence <> 't' and oid >= 16384 and pg_relation_size(oid) > 0`
