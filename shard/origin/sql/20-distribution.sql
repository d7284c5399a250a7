-- The last change of each table, as `ringside table list` shows it and as a sidecar resumes it.
create table if not exists ringside.table_change (
	tbl     text primary key,              -- schema.name, unquoted
	begun   bigint not null,               -- the epoch that identifies the change
	copied  bigint not null default 0,     -- home shard: rows that it has sent
	to_copy bigint not null default 0,     -- home shard: rows that it expects to send
	waiting text not null default '',      -- home shard: what the change waits for
	arrived boolean not null default false -- any other shard: set by the transaction that brought its rows
);
