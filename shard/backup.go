package shard

// GrantBackupsSQL lets the roles that could dump a database before ringside came go on doing so: pg_dump fails on any
// table, sequence or large object that it cannot read. Those are the database's owner, and each role that may read all
// of the application's tables. It grants only what is missing, and only on ringside's own objects, which hold no
// secret: the application may have tables in that schema too.
const GrantBackupsSQL = `do $$
declare
	reader record;
	object oid;
begin
	for reader in
		with application as materialized (
			select c.oid from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
			where c.relkind in ('r', 'p') and c.relpersistence <> 't'
				and n.nspname not in ('pg_catalog', 'information_schema')
				and not (n.nspname = 'ringside' and c.relname = any (` + ownRelations + `)))
		select r.oid, r.rolname from pg_catalog.pg_roles r
		where not r.rolsuper and r.rolname !~ '^pg_' and not pg_catalog.pg_has_role(r.oid, current_user, 'usage') and (
			r.oid = (select d.datdba from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())
			or exists (select from application) and not exists (
				select from application a where not pg_catalog.has_table_privilege(r.oid, a.oid, 'select')))
	loop
		continue when pg_catalog.pg_has_role(reader.oid, 'pg_read_all_data', 'usage');
		if not pg_catalog.has_schema_privilege(reader.oid, 'ringside', 'usage') then
			execute pg_catalog.format('grant usage on schema ringside to %I', reader.rolname);
		end if;
		for object in
			with own as (
				select c.oid from pg_catalog.pg_class c
				where c.relnamespace = 'ringside'::regnamespace and c.relkind = 'r' and c.relname = any (` + ownRelations + `))
			select o.oid from (
				select oid from own
				union all
				select d.objid from pg_catalog.pg_depend d join pg_catalog.pg_class s on s.oid = d.objid and s.relkind = 'S'
				where d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid
					and d.refobjid in (select oid from own)) o
			where not pg_catalog.has_table_privilege(reader.oid, o.oid, 'select')
		loop
			execute pg_catalog.format('grant select on %s to %I', object::regclass, reader.rolname);
		end loop;
		for object in
			select l.oid from pg_catalog.pg_description d join pg_catalog.pg_largeobject_metadata l on l.oid = d.objoid
			where d.classoid = 'pg_catalog.pg_largeobject'::regclass and d.description = 'ringside.forwarding'
				and not exists (select from pg_catalog.aclexplode(l.lomacl) x where x.grantee = reader.oid)
		loop
			execute pg_catalog.format('grant select on large object %s to %I', object, reader.rolname);
		end loop;
	end loop;
end $$`
