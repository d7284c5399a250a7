-- A schema with one of most things that psql describes and pg_dump restores.
create schema shop;
create type shop.mood as enum ('glad', 'sad');
create domain shop.cents as bigint check (value >= 0);
create table shop.customer (
    id bigint generated always as identity primary key,
    name text not null unique,
    mood shop.mood default 'glad',
    initial text generated always as (left(name, 1)) stored,
    photo bytea
);
comment on table shop.customer is 'it''s; a "comment"';
create table shop.purchase (
    id serial,
    customer bigint references shop.customer on delete cascade deferrable,
    made timestamptz not null,
    price shop.cents,
    details jsonb
) partition by range (made);
create table shop.purchase_old partition of shop.purchase for values from (minvalue) to ('2020-01-01');
create table shop.purchase_new partition of shop.purchase default;
create index on shop.purchase (customer) where price > 0;
create view shop.total as select customer, sum(price) from shop.purchase group by customer;
create function shop.trim_name() returns trigger language plpgsql as $$
begin
    new.name := trim(new.name); -- a semicolon in a body
    return new;
end $$;
create trigger trim_name before insert on shop.customer for each row execute function shop.trim_name();
-- pg_dump writes this function before its table, and relies on check_function_bodies being off.
create function shop.customers() returns bigint language sql as 'select count(*) from shop.customer';
create function shop.twice(n int) returns int language sql begin atomic select 1; select 2 * n; end;
create rule keep as on delete to shop.total do instead (notify shop; notify shop);
alter table shop.customer enable row level security;
create policy own on shop.customer to other using (name = current_user);
grant select on shop.customer to other;

insert into shop.customer (name, photo) values (' Ada ', '\x00ff5c'), (E'tab\t, line\n\\.\nGrüße', null);
insert into shop.purchase (customer, made, price, details)
select 1 + n % 2, timestamptz '2019-12-01' + n * interval '1 hour', n, jsonb_build_object('n', n)
from generate_series(1, 3000) n;
create materialized view shop.best as select max(price) from shop.purchase;
