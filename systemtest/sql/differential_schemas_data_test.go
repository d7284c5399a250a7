package sql

// What TestGeneratedSchemasAnswerAsOneServer draws from. In the texts {k} stands for a shard key, {n} for a small
// number, {id} for a number that has not been used, {mail} for one of a few addresses and {t} for acct or item. Each
// occurrence is drawn anew.
//
// The triggers' effects do not depend on the order of rows. A column named no is filled from a sequence, whose gaps
// differ from one server's, so only the number of its distinct values is compared.

// generatedTables begin each schema. acct is sharded by id, and item, entry and event by acct. conf is a reference
// table. The others are home tables.
const generatedTables = `
create table acct (id int primary key, email text, bal int not null default 0, items int not null default 0);
create table item (id int primary key, acct int not null, peer int, n int not null default 1);
create table entry (acct int, what text, n int not null default 0, primary key (acct, what));
create table event (acct int, day int, n int, primary key (acct, day)) partition by range (day);
create table event_a partition of event for values from (0) to (10);
create table event_b partition of event for values from (10) to (20);
create table e2 (like entry including all);
create table event_d (like event including all);
create table conf (id int primary key, n int);
create table audit (what text, n int);
create table blocked (id int);
create sequence number;
create function bump(k int, by int) returns void language sql as $$ update acct set bal = bal + by where id = k $$;
create function from_home() returns int language plpgsql stable set search_path from current as
	$$ begin return (select count(*) from blocked); end $$;
create function size_of(t text) returns bigint language plpgsql as $$
	declare n bigint; begin execute format('select count(*) from %I', t) into n; return n; end $$;
create function touch(t text) returns void language plpgsql as $$ begin
	execute format('create or replace trigger touch before update on %I for each row execute function double_n()', t);
end $$;
create function double_n() returns trigger language plpgsql as $$ begin new.n := old.n * 2 % 7; return new; end $$;
grant all on all tables in schema {schema} to other;
grant all on all sequences in schema {schema} to other`

const generatedRows = `
insert into conf select i, i from generate_series(1, 3) i;
insert into e2 select i, 'e2' from generate_series(1, 8) i;
insert into event_d select i, 35, i from generate_series(1, 8) i;
insert into blocked values (2), (5), (11);
insert into acct select i, 'a' || i, 10 * i from generate_series(1, 12) i;
insert into item select i, 1 + i % 12, 1 + i * 5 % 12, i % 4 from generate_series(1, 24) i;
insert into event select 1 + i % 12, i % 20, i from generate_series(1, 30) i`

func rowTrigger(name, when, body string) string {
	return "create or replace function " + name + "() returns trigger language plpgsql as $f$ " + body + " $f$;" +
		"create or replace trigger " + name + " " + when + " execute function " + name + "()"
}

// localFeatures stay within one shard key, or are enforced in the cluster. Neither they nor a write may be refused.
var localFeatures = []string{
	`alter table acct add constraint one_email unique (email)`,
	`create unique index lower_email on acct (lower(email))`,
	`create unique index rich_email on acct (email) where bal > 40`,
	`alter table acct add constraint ex_email exclude (email with =)`,
	`alter table item add constraint owner foreign key (acct) references acct on delete cascade`,
	`alter table entry add constraint owner foreign key (acct) references acct on delete cascade`,
	`alter table item add constraint small check (n < 90)`,
	`create or replace function from_conf() returns int language sql stable as $$ select sum(n)::int from conf $$;
		alter table item alter n set default from_conf()`,
	`alter table acct enable row level security; create policy even on acct using (bal >= 0 and id % 5 <> 0)`,
	rowTrigger("count_items", "after insert or delete on item for each row", `
		declare k item.acct%type := coalesce(new.acct, old.acct);
		begin update acct set items = items + case tg_op when 'INSERT' then 1 else -1 end where id = k; return null; end`),
	rowTrigger("credit", "after update on item for each row", `begin perform bump(new.acct, new.n - old.n); return null; end`),
	rowTrigger("note_change", "after update of email on acct for each row", `begin
		insert into entry values (new.id, 'email', 1) on conflict (acct, what) do update set n = entry.n + 1;
		return null; end`),
	rowTrigger("limit_items", "after insert on item for each row", `declare r record; total int; begin
		r := new; select count(*) into total from item i join acct a on a.id = i.acct where a.id = r.acct;
		if total > 4 then raise exception 'too many' using errcode = '23514'; end if; return null; end`),
	rowTrigger("sum_events", "after insert on event referencing new table as added for each statement", `begin
		update acct set bal = bal + s.n from (select acct, sum(n) as n from added group by acct) s where s.acct = acct.id;
		return null; end`),
	`select touch('item')`,
	`do $$ begin create type mood as enum ('a', 'b'); exception when duplicate_object then null; end $$;
		alter table item add if not exists mood mood default 'b'`,
	`do $$ declare t text; begin for t in select unnest('{item,entry}'::text[]) loop
		execute format('alter table %I add if not exists extra int default 7', t); end loop; end $$`,
	`do $$ begin if not exists (select from information_schema.columns where table_schema = current_schema()
		and table_name = 'acct' and column_name = 'tier') then alter table acct add tier int default 2; end if; end $$`,
	`alter table item alter peer type bigint`,
	`alter table event alter n type bigint using n + 1`,
	`create table event_c partition of event for values from (20) to (30); grant all on event_c to other`,
	`alter table event detach partition event_b`,
	`alter table event attach partition event_b for values from (10) to (20)`,
	`drop trigger if exists credit on item`,
	`alter table acct drop constraint if exists one_email`,
}

// foreignFeatures need rows or state of other shards, or would leave rows where their key does not lead.
var foreignFeatures = []string{
	rowTrigger("pay_peer", "after insert on item for each row",
		`begin update acct set bal = bal + new.n where id = new.peer; return null; end`),
	rowTrigger("pay_other", "after insert on item for each row",
		`declare k int := new.acct; begin k := k + 1; perform bump(k, 1); return null; end`),
	rowTrigger("audit_it", "after delete on item for each row",
		`begin execute format('insert into %I values (%L, 1)', 'audit', tg_op); return null; end`),
	rowTrigger("audit_entry", "after insert or delete on entry for each row",
		`begin insert into audit values ('entry', 2); return null; end`),
	rowTrigger("read_home", "before insert on item for each row",
		`begin select count(*) into new.n from acct a, blocked b where a.id = new.acct; return new; end`),
	rowTrigger("count_all", "after insert on item referencing new table as added for each statement", `begin
		update acct set items = (select count(*) from added) where id in (select acct from added); return null; end`),
	rowTrigger("spread_out", "after insert on audit for each row",
		`begin execute 'update acct set bal = bal + 1'; return null; end`),
	rowTrigger("unblock", "after delete on blocked for each row",
		`begin update acct set bal = 0 where id = old.id; return null; end`),
	`create or replace rule log_it as on update to acct do also insert into audit values ('rule', new.bal)`,
	`alter table item alter n set default from_home()`,
	`alter table item add constraint open check (n < 20 * from_home()) not valid`,
	`create domain checked as int check (value < from_home() + 5); alter table entry add c checked default 6`,
	`create or replace function next_no() returns int language sql as $$ select nextval('number')::int $$;
		alter table entry add no int; alter table entry alter no set default next_no()`,
	`alter table acct enable row level security; create policy unblocked on acct using (id not in (table blocked))`,
	`alter table acct enable row level security;
		create policy peered on acct using (exists (select from item where peer = acct.id))`,
	`alter table acct enable row level security;
		create policy owning on acct using (exists (select from item where item.acct = acct.id) or id > 12)`,
	`create or replace function richer(a int, b int) returns bool language sql stable as
		$$ select count(*) > a + b from acct $$; create operator ### (function = richer, leftarg = int, rightarg = int)`,
}

// foreignMigrations are like foreignFeatures, but are only sent through the port, since they act on rows.
var foreignMigrations = []string{
	`alter table item add no serial`,
	`alter table item add no int; alter table item alter no type int using nextval('number')`,
	`alter table item add homely int default from_home()`,
	`alter table audit add size bigint default size_of('acct')`,
	`alter table entry alter acct type int using acct + 1`,
	`alter table item alter acct type bigint using 13 - acct`,
	`alter table item add constraint peer foreign key (peer) references acct`,
	`alter table item add constraint peer foreign key (peer) references acct not valid`,
	`create table note (acct int references acct)`,
	`alter table blocked add primary key (id); alter table entry add constraint b foreign key (n) references blocked not valid`,
	`drop table entry; alter table e2 rename to entry`,
	`alter table event attach partition event_d for values from (30) to (40)`,
	`create table totals as select 1 as n; create view both_kinds as select n, bal from totals, acct`,
	`do $$ begin execute 'truncate ' || 'entry'; end $$`,
	`do $$ begin execute 'delete from ' || 'event'; end $$`,
	`do $$ begin alter table item add if not exists late int; insert into audit values ('both', 1); end $$`,
	`do $$ begin if exists (select from blocked) then alter table item add if not exists rare int; end if; end $$`,
	`do $$ begin if exists (select from blocked) then
		create or replace function double_n() returns trigger language plpgsql as 'begin new.n := 3; return new; end';
		end if; end $$`,
	`do $$ begin create table if not exists seeded (n int); insert into seeded values (1); end $$`,
}

// generatedWrites run as the tables' owner or as another role.
var generatedWrites = []string{
	`insert into acct (id, email, bal) values ({k} + 0, '{mail}', {n})`,
	`insert into acct (id, email, bal) values ({id}, '{mail}', 50)`,
	`insert into acct (id, email) values ({id}, '{mail}'), ({id}, '{mail}')`,
	`update acct set email = '{mail}' where id = {k} returning id, email`,
	`update acct set bal = bal + {n} where id in ({k}, {k})`,
	`update acct set bal = bal - 3 where bal > 60`,
	`delete from acct where id = {k}`,
	`insert into item (id, acct, peer, n) values ({id}, {k}, {k}, {n})`,
	`insert into item (id, acct, peer) values ({id}, {k}, {k}) returning n`,
	`insert into item (id, acct, peer, n) values ({id}, {k}, {k}, {n}), ({id}, {k}, {k}, 9{n})`,
	`insert into item (id, acct, peer, n) values ({id}, {k}, {k}, {n}), ({id}, {k}, {k}, {n})`,
	`insert into item (id, acct, n) values ({k}, {k}, 0)`,
	`update item set n = n + {n} where acct = {k}`,
	`update item set n = default where id = {k}`,
	`delete from item where id = {k}`,
	`delete from item where acct = {k} and n > 1`,
	`insert into entry (acct, what) values ({k}, 'w{n}') on conflict (acct, what) do nothing`,
	`insert into event values ({k}, {n}, {n}), ({k}, 1{n}, {n})`,
	`insert into audit values ('plain', {n})`,
	`delete from blocked where id = {k}`,
	`update conf set n = {n} where id = 1`,
	`select id, email, bal from acct where id = {k}`,
	`select count(*) from event_b`,
}

// foreignQueries are for the schemas that have foreignFeatures.
var foreignQueries = []string{
	`select size_of('{t}')`,
	`select size_of('blocked')`,
	`select size_of('{t}') from acct where id = {k}`,
	`select max(size_of('{t}')) from acct`,
	`select {n} ### {n}`,
	`select id from acct where id = {k} and {n} ### {n}`,
	`select bump({k}, 1)`,
	`select count(*) from both_kinds`,
	`insert into acct (id, email) values ({id}, '{mail}') on conflict do nothing`,
	`insert into acct (id, email) values ({id}, '{mail}') on conflict (email) do update set bal = acct.bal + 1`,
}
