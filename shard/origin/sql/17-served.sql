-- The keyspaces that a sidecar has found to fit their tables. If one fits no more, a migration is the cause and not a
-- mistake in the configuration, so sidecars start all the same.
do $$
begin
	if pg_catalog.to_regclass('ringside.served_keyspace') is null then
		create table ringside.served_keyspace (
			name       text, -- '*': the shard was in use before it had this table
			definition text, -- the table and the columns that the keyspace names
			primary key (name, definition)
		);
		insert into ringside.served_keyspace select '*', '' where exists (select from ringside.view);
	end if;
end $$;
