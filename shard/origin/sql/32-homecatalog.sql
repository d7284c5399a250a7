-- What the one sidecar that watches the home shard's catalogs has found there (homecatalog.go); at most one row. On the
-- home shard it has only the stamp, which the others read with their polls. Each other shard has the description too,
-- for a sidecar that starts while the home shard is down.
create table if not exists ringside.home_catalog (
	one       boolean primary key default true check (one),
	stamp     text not null,
	described bytea,
	own_stamp text -- of this shard's catalogs meanwhile; if that has changed, a migration has gone unwatched
);
