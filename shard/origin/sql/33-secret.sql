-- The secret under which sidecars seal cached results (package resultcache). Only the home shard's is used. A dump of
-- the schema has neither its row nor that of schema_version, so the database that loads one draws its own.
create table if not exists ringside.result_secret (
	one    boolean primary key default true check (one),
	secret bytea not null default pg_catalog.sha256(pg_catalog.byteacat(
		pg_catalog.uuid_send(pg_catalog.gen_random_uuid()), pg_catalog.uuid_send(pg_catalog.gen_random_uuid())))
);
insert into ringside.result_secret default values on conflict do nothing;
