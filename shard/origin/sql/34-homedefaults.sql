-- The defaults of the sidecars' roles on the home shard (homedefaults.go), for a sidecar that starts while that shard
-- is down. The home shard's own table stays empty.
create table if not exists ringside.home_defaults (
	role     bytea primary key, -- in UTF-8; empty for the role of the dsn
	defaults bytea not null     -- a pgcatalog.Defaults in JSON
);
