package origin

import "context"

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

const userTypesSQL = `select coalesce(json_agg(json_build_object('oid', t.oid::int8, 'name', format_type(t.oid, null),
	'kind', case when t.typtype = 'b' and t.typsend = 'array_send'::regproc then 'a' else t.typtype::text end,
	'inner', coalesce(r.rngsubtype, m.rngtypid, t.typbasetype)::int8)), '[]')
from pg_type t left join pg_range r on r.rngtypid = t.oid left join pg_range m on m.rngmultitypid = t.oid
where t.oid >= 16384`

// UserTypes lists the committed types of a shard's database that are not built in.
func (f *Fleet) UserTypes(ctx context.Context, name string) (types []UserType, err error) {
	err = f.readCatalogs(ctx, name, userTypesSQL, &types)
	return types, err
}
