package pgcatalog

// TakeOverSQL is an expression over the pg_class row p. Its value is the statement that gives the session's role an
// owner's rights on that table. An ordinary owner keeps the table, and the role becomes its member. A superuser gives
// the table up instead, because a member of a superuser can become one by SET ROLE.
const TakeOverSQL = `case when (select r.rolsuper from pg_catalog.pg_roles r where r.oid = p.relowner)
	then pg_catalog.format('alter table %s owner to %I',
		(pg_catalog.pg_identify_object('pg_catalog.pg_class'::pg_catalog.regclass, p.oid, 0)).identity, current_user)
	else pg_catalog.format('grant %s to %I', p.relowner::pg_catalog.regrole, current_user) end`
