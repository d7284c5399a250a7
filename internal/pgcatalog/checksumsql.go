package pgcatalog

// This file has the checksums by which a client's session confirms that the definitions behind a statement are still
// those of a snapshot. Each is made of row versions, so it also shows a change that was undone. Any search path may be
// in force, so every function and operator is qualified.

// relationChecksumSQL covers the relation r: its name, its row security and, if it is a view, its query.
const relationChecksumSQL = `pg_catalog.hashtext(pg_catalog.concat(r.oid, ' ', r.xmin, ' ',
	case when r.relkind operator(pg_catalog.=) 'v' then (select w.xmin from pg_catalog.pg_rewrite w
		where w.ev_class operator(pg_catalog.=) r.oid and w.rulename operator(pg_catalog.=) '_RETURN') end))`

// functionChecksumsSQL lists the functions p that are neither built in nor temporary. The cast keeps the planner from
// scanning them by OID when their names are given.
const functionChecksumsSQL = `select p.proname, pg_catalog.hashtext(pg_catalog.concat(p.oid, ' ', p.xmin)) as checksum
	from pg_catalog.pg_proc p where p.oid::pg_catalog.int8 operator(pg_catalog.>=) 16384
		and not pg_catalog.pg_is_other_temp_schema(p.pronamespace)`

// operatorChecksumsSQL lists the operators and casts that are not built in. A statement can use them unnamed.
const operatorChecksumsSQL = `select pg_catalog.hashoid(o.oid) as checksum from pg_catalog.pg_operator o
		where o.oid operator(pg_catalog.>=) 16384::pg_catalog.oid
	union all select pg_catalog.hashoid(c.oid) from pg_catalog.pg_cast c
		where c.oid operator(pg_catalog.>=) 16384::pg_catalog.oid`

// ChecksumSQL gives the sum of the checksums of the relations that the names $1 stand for in the session, the relations
// with the OIDs $2, the functions with the names $3, and all operators and casts. The subqueries hide the parameters
// from the planner, which would otherwise plan each execution anew.
const ChecksumSQL = `select coalesce(pg_catalog.sum(checksum), 0) from (
	select (select ` + relationChecksumSQL + ` from pg_catalog.pg_class r
		where r.oid operator(pg_catalog.=) used.oid and r.relkind operator(pg_catalog.=) any ('{r,p,v,m,f,S}'))
	from (select pg_catalog.to_regclass(pg_catalog.unnest((select $1::pg_catalog.text[])))::pg_catalog.oid
		union all select pg_catalog.unnest((select $2::pg_catalog.oid[]))) used (oid)
	union all select f.checksum from (` + functionChecksumsSQL + `) f
		where f.proname operator(pg_catalog.=) any ((select $3::pg_catalog.text[])::pg_catalog.name[])
	union all ` + operatorChecksumsSQL + `
) checksums (checksum)`

// mayChecksumSQL is a true condition that fails for a role which may not read the catalogs of ChecksumSQL. ProfileSQL
// has it, so that such a role bypasses the cache and its own statements do not fail.
const mayChecksumSQL = `not exists (
	select from pg_catalog.pg_rewrite, pg_catalog.pg_proc, pg_catalog.pg_operator, pg_catalog.pg_cast where false)`
