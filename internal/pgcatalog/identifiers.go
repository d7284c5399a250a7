package pgcatalog

// Identifiers are what differs between shards that have the same definitions, and that clients keep. A sidecar answers
// with those of the home shard, also while that is down.
type Identifiers struct {
	Shard    string     `json:"shard"` // that they were read from
	Database string     `json:"database"`
	Schemas  []string   `json:"schemas,omitzero"` // the names of all but the temporary ones
	Types    []UserType `json:"types"`
	// Rows has an array literal for each of pg_type, pg_range, pg_enum and pg_namespace: the rows whose keys are not
	// built in, and all of pg_namespace. Privileges and typdefaultbin are NULL, since another server cannot read them.
	Rows map[string]string `json:"rows"`
}

// UserType is a type that is not built in, so that each shard has its own OID for it.
type UserType struct {
	OID uint32 `json:"oid"`
	// Name is the same on every shard: qualified, and with brackets for an array.
	Name string `json:"name"`
	// Kind is pg_type.typtype, or a for an array.
	Kind string `json:"kind"`
	// Inner is the base of a domain, the subtype of a range, or the range of a multirange.
	Inner uint32 `json:"inner"`
}

// UserTypesSQL gives the JSON of all UserTypes.
const UserTypesSQL = `select coalesce(json_agg(json_build_object('oid', t.oid::int8, 'name', format_type(t.oid, null),
	'kind', case when t.typtype = 'b' and t.typsend = 'array_send'::regproc then 'a' else t.typtype::text end,
	'inner', coalesce(r.rngsubtype, m.rngtypid, t.typbasetype)::int8)), '[]')
from pg_type t left join pg_range r on r.rngtypid = t.oid left join pg_range m on m.rngmultitypid = t.oid
where t.oid >= 16384`

const identifiersSQL = `with lasting as (select * from pg_namespace where nspname !~ '^pg_(toast_)?temp_')
select json_build_object('shard', (select shard from ringside.view), 'database', current_database(),
	'schemas', array(select nspname from lasting order by 1),
	'types', (` + UserTypesSQL + ` and t.typnamespace in (select oid from lasting)),
	'rows', json_build_object(
		'pg_type', array(select json_populate_record(t, '{"typacl": null, "typdefaultbin": null}') from pg_type t
			where t.oid >= 16384 and t.typnamespace in (select oid from lasting))::text,
		'pg_range', array(select r from pg_range r join pg_type t on t.oid = r.rngtypid
			where t.oid >= 16384 and t.typnamespace in (select oid from lasting))::text,
		'pg_enum', array(select e from pg_enum e where e.enumtypid >= 16384)::text,
		'pg_namespace', array(select json_populate_record(n, '{"nspacl": null}') from pg_namespace n
			where n.oid in (select oid from lasting))::text))`
