-- The placements are those of the cluster with three shards. Only profiles and pages have keyspaces.
-- Cases that leave a change behind make it in the column n, whose values no case sends to a shard.
create type state as enum ('open', 'paid');

-- Sharded by id.
create table users (id bigint primary key, name text, country text, age int, n int default 0);
create table profiles (id bigint primary key, bio text, score float8, n int default 0);
create table tickets (id bigserial primary key, title text);

-- Sharded by tenant, which is the id of a user.
create table orders (tenant bigint, id bigint, total numeric, state state, n int default 0, primary key (tenant, id));
create table items (tenant bigint, order_id bigint, sku text, quantity int, primary key (tenant, order_id, sku));
create table events (id bigserial primary key, tenant bigint not null, kind text default 'click');

-- A reference table.
create table countries (code text primary key, name text);

-- Home tables.
create table notes (id bigint primary key, author bigint, body text, n int default 0);
create table pages (id bigint primary key, title text, n int default 0);
create sequence counter;

create view adults as select id, name, age from users where age >= 18;
create view spending as select tenant, sum(total) as total from orders group by tenant;
create view population as select country, count(*) as people from users group by country;
create view signed_notes as select id, body from notes where author is not null;

create function twice(int) returns int immutable language sql as 'select 2 * $1';
create function count_orders(bigint) returns bigint stable language sql as 'select count(*) from orders where tenant = $1';
create function label(int) returns text stable language plpgsql as $$ begin return 'no. ' || $1; end $$;
create function signed(int) returns bool stable language sql as 'select exists (select from signed_notes where id = $1)';
create function plus(int) returns int language plpgsql as 'begin return $1 + 1; end';
create procedure visit(bigint) language sql as 'update users set n = n + 1 where id = $1';
