package bind

import "encoding/json"

// FirstApplyingSQL gives the index of the first policy that applies to a session, as an int4, or no row. Only the
// server knows the session's role and its memberships. $1 bytea is from EncodePolicies. The query runs in a client's
// session, so it relies on neither the search path nor the client's encoding.
const FirstApplyingSQL = `select (w.at operator(pg_catalog.-) 1)::pg_catalog.int4
from rows from (pg_catalog.json_to_recordset(pg_catalog.convert_from($1, 'UTF8')::pg_catalog.json)
	as ("Schema" pg_catalog.name, "Table" pg_catalog.name, "Name" pg_catalog.name, "Role" pg_catalog.name))
	with ordinality as w (nspname, relname, polname, rolname, at)
join pg_catalog.pg_namespace n on n.nspname operator(pg_catalog.=) w.nspname
join pg_catalog.pg_class c
	on c.relnamespace operator(pg_catalog.=) n.oid and c.relname operator(pg_catalog.=) w.relname
join pg_catalog.pg_policy p on p.polrelid operator(pg_catalog.=) c.oid and p.polname operator(pg_catalog.=) w.polname
join pg_catalog.pg_roles r
	on r.rolname operator(pg_catalog.=) case when w.rolname operator(pg_catalog.=) '' then current_user else w.rolname end
where c.relrowsecurity and not r.rolsuper and not r.rolbypassrls
	and (c.relforcerowsecurity or not pg_catalog.pg_has_role(r.oid, c.relowner, 'usage'))
	and exists (select from pg_catalog.unnest(p.polroles) as g (id)
		where case when g.id operator(pg_catalog.=) 0 then true else pg_catalog.pg_has_role(r.oid, g.id, 'usage') end)
order by 1 limit 1`

// EncodePolicies returns the argument of FirstApplyingSQL.
func EncodePolicies(policies []Policy) []byte {
	encoded, _ := json.Marshal(policies) // strings always encode
	return encoded
}
