package pgcatalog

// This file has the statements that must run in a client's session, since the answer depends on its role, its search
// path, or what its open transaction has defined.

// FirstApplyingSQL gives the index of the first policy that applies to a session, as an int4, or no row. Only the
// server knows the session's role and its memberships. $1 bytea is from bind.EncodePolicies. The query relies
// on neither the search path nor the client's encoding.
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

// PointFactsSQL tells what point.Describe needs to know of a session, and of the relation that $1 names in it. It gives
// one row with one bytea, or no row.
const PointFactsSQL = `select pg_catalog.convert_to(pg_catalog.json_build_object(
	'oid', c.oid::pg_catalog.int8, 'table', pg_catalog.concat(n.nspname, '.', c.relname), 'secured', c.relrowsecurity,
	'plain', c.relkind = 'p'
		or c.relkind = 'r' and not exists (select from pg_catalog.pg_inherits where inhparent = c.oid),
	'ownEquality', exists (select from pg_catalog.pg_operator o where o.oprname = '=' and o.oid >= 16384
		and o.oprleft < 16384 and o.oprright < 16384 and pg_catalog.pg_operator_is_visible(o.oid)),
	'uniques', (select pg_catalog.json_agg((x.indkey::pg_catalog.int2[])[0:x.indnkeyatts - 1])
		from pg_catalog.pg_index x where x.indrelid = c.oid and x.indisunique and x.indisvalid and x.indpred is null),
	'schemas', pg_catalog.current_schemas(false),
	'serverEncoding', pg_catalog.current_setting('server_encoding'),
	'clientEncoding', pg_catalog.current_setting('client_encoding'),
	'dateStyle', pg_catalog.current_setting('DateStyle'), 'timeZone', pg_catalog.current_setting('TimeZone'),
	'isolation', pg_catalog.current_setting('default_transaction_isolation'),
	'messages', pg_catalog.current_setting('client_min_messages'),
	'columns', (select pg_catalog.json_agg(pg_catalog.json_build_object(
			'name', a.attname, 'number', a.attnum, 'type', a.atttypid::pg_catalog.int8,
			'readable', pg_catalog.has_column_privilege(c.oid, a.attnum, 'select'),
			'loose', (select not l.collisdeterministic from pg_catalog.pg_collation l where l.oid = a.attcollation))
			order by a.attnum)
		from pg_catalog.pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped)
)::pg_catalog.text, 'UTF8')
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
where c.oid = pg_catalog.to_regclass($1::pg_catalog.text)`

// ColumnDefaultsSQL lists the columns of the table $1, each with its type, its default and UsersTextCastSQL.
const ColumnDefaultsSQL = `select a.attname, pg_catalog.format_type(a.atttypid, -1),
coalesce(pg_catalog.pg_get_expr(d.adbin, d.adrelid), pg_catalog.pg_get_expr(t.typdefaultbin, 0)),
` + UsersTextCastSQL + `
from pg_catalog.pg_attribute a join pg_catalog.pg_type t on t.oid = a.atttypid
left join pg_catalog.pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
where a.attrelid = $1::pg_catalog.text::pg_catalog.regclass and a.attnum > 0`

// CopiedColumnsSQL lists in UTF-8 the columns that a COPY of the table $1 takes if it names none.
const CopiedColumnsSQL = `select pg_catalog.convert_to(a.attname::pg_catalog.text, 'UTF8')
from pg_catalog.pg_attribute a
where a.attrelid operator(pg_catalog.=) $1::pg_catalog.text::pg_catalog.regclass and a.attnum operator(pg_catalog.>) 0
	and not a.attisdropped and a.attgenerated operator(pg_catalog.=) ''
order by a.attnum`

// MayHideRowsSQL tells whether the role may see fewer rows of a table than it may change.
const MayHideRowsSQL = `select pg_catalog.row_security_active($1::pg_catalog.oid) and exists (
	select from pg_catalog.pg_policy p
	where p.polrelid operator(pg_catalog.=) $1 and p.polcmd operator(pg_catalog.=) any ('{r,w,d}'))`

// OwnsSchemaSQL returns a row if one of the roles $1 owns the schema ringside. "" stands for the client's.
const OwnsSchemaSQL = `select from pg_catalog.pg_namespace n, pg_catalog.pg_get_userbyid(n.nspowner) o,
pg_catalog.unnest($1::pg_catalog.bytea[]) b, pg_catalog.convert_from(b, pg_catalog.pg_client_encoding()) r
where n.nspname = 'ringside' and (o = r or r = '' and o in (current_user, session_user))`

// OwnLargeObjectsSQL lists the OIDs of ringside's large objects.
const OwnLargeObjectsSQL = `select objoid::pg_catalog.text from pg_catalog.pg_description
where classoid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass and description = 'ringside.forwarding'`

// MaySignalSQL has the server's rule for the current role, a process of the role $1, and the function $2.
const MaySignalSQL = `select pg_catalog.has_function_privilege($2::pg_catalog.text, 'execute') and (
	(select rolsuper from pg_catalog.pg_roles where rolname operator(pg_catalog.=) current_user)
	or (select not rolsuper
			and (pg_catalog.pg_has_role(oid, 'usage') or pg_catalog.pg_has_role('pg_signal_backend', 'usage'))
		from pg_catalog.pg_roles where rolname operator(pg_catalog.=) pg_catalog.convert_from($1, 'UTF8')))`

// LoginSettingSQL gives the value that the role $1 or the database has for the row p of pg_settings.
const LoginSettingSQL = `select pg_catalog.split_part(c, '=', 2)
	from pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) c
	where pg_catalog.split_part(c, '=', 1) = p.name
		and s.setrole in (0, (select r.oid from pg_catalog.pg_roles r
			where r.rolname = pg_catalog.convert_from($1, 'UTF8')))
		and s.setdatabase in (0, (select d.oid from pg_catalog.pg_database d
			where d.datname = pg_catalog.current_database()))
	order by s.setrole = 0, s.setdatabase = 0 limit 1`

// TemporaryObjectsSQL gives a row for each object in the session's temporary schema.
const TemporaryObjectsSQL = `select from pg_catalog.pg_depend
where refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass and refobjid = pg_catalog.pg_my_temp_schema()`

// TemporaryRelationsSQL continues a select list with the pg_class rows c of the relations among them.
const TemporaryRelationsSQL = `from pg_catalog.pg_depend d join pg_catalog.pg_class c on c.oid = d.objid
	where d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass and d.refobjid = pg_catalog.pg_my_temp_schema()
		and d.refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass`
