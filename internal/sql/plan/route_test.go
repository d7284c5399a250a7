package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
	"ringside/ring"
)

// shopSchema has, by their shard columns: users(id), orders(tenant) and items(tenant), which are bigint; labels(name),
// which is text; devices(id), which is uuid; and invoices(tenant), whose primary key is id alone.
func shopSchema() *bind.Schema {
	var c pgcatalog.Snapshot
	add := func(r pgcatalog.Relation) uint32 {
		r.OID = uint32(len(c.Relations) + 1)
		if r.Schema == "" {
			r.Schema = "public"
		}
		c.Relations = append(c.Relations, r)
		return r.OID
	}
	table := func(name string, keyType uint32, columns string) uint32 {
		r := pgcatalog.Relation{Name: name, Kind: "r"}
		for _, column := range strings.Fields(columns) {
			r.Columns = append(r.Columns, pgcatalog.Column{Name: column, Type: keyType, Modifier: -1})
		}
		return add(r)
	}
	const bigint, text, uuid = 20, 25, 2950
	users := table("users", bigint, "id name boss")
	table("orders", bigint, "id tenant total")
	table("items", bigint, "tenant order_id price")
	table("labels", text, "name color")
	table("devices", uuid, "id owner")
	table("Mixed", bigint, "Key v")
	table("switching", bigint, "id")
	invoices := table("invoices", bigint, "id tenant")
	notes := table("notes", bigint, "id body")
	add(pgcatalog.Relation{Name: "invoices_pkey", Kind: "i", Table: invoices, Unique: true, Distinguishes: []string{"id"}})
	add(pgcatalog.Relation{Name: "users_pkey", Kind: "i", Table: users, Unique: true, Distinguishes: []string{"id"}})
	add(pgcatalog.Relation{Name: "user_view", Kind: "v", Uses: pgcatalog.Uses{Relations: []uint32{users}}})
	add(pgcatalog.Relation{Name: "note_view", Kind: "v", Uses: pgcatalog.Uses{Relations: []uint32{notes}}})
	add(pgcatalog.Relation{Name: "user_totals", Kind: "m", Uses: pgcatalog.Uses{Relations: []uint32{users}}})
	add(pgcatalog.Relation{Name: "note_totals", Kind: "m", Uses: pgcatalog.Uses{Relations: []uint32{notes}}})
	add(pgcatalog.Relation{Name: "users_id_seq", Kind: "S"})
	add(pgcatalog.Relation{Schema: "archive", Name: "users", Kind: "r"})
	for _, name := range strings.Fields("pg_class pg_namespace pg_type pg_settings pg_sequences pg_attribute") {
		add(pgcatalog.Relation{Schema: "pg_catalog", Name: name, Kind: "r"})
	}
	c.Functions = []pgcatalog.Function{
		{OID: 1, Schema: "public", Name: "count_users", Source: "select count(*) from users"},
		{OID: 2, Schema: "public", Name: "count_notes", Source: "select count(*) from notes"},
		{OID: 3, Schema: "public", Name: "twice", Source: "select 2 * $1", Immutable: true},
		{OID: 4, Schema: "public", Name: "upper", Source: "select count(*) from users"},
		{OID: 5, Schema: "pg_catalog", Name: "pg_terminate_backend"},
		{OID: 6, Schema: "pg_catalog", Name: "abs", Volatility: "i"},
		{OID: 7, Schema: "pg_catalog", Name: "now", Volatility: "s"},
	}
	return bind.NewSchema(c, []bind.ShardedTable{
		{Name: "public.users", Column: "id"}, {Name: "public.orders", Column: "tenant"},
		{Name: "public.items", Column: "tenant"}, {Name: "public.labels", Column: "name"},
		{Name: "public.devices", Column: "id"}, {Name: "public.Mixed", Column: "Key"},
		{Name: "public.invoices", Column: "tenant"}, {Name: "public.switching", Column: "id", Switching: true},
	})
}

var publicSession = &bind.Session{SearchPath: []string{"app", "public"}, UTF8: true}

func analyzeText(t testing.TB, sql string) (*Statement, *syntax.Scanned) {
	t.Helper()
	var scanner syntax.Scanner
	var text syntax.Scanned
	if rest, err := scanner.Next([]byte(sql), &text); err != nil || len(rest) > 0 {
		t.Fatalf("%s: scanning left %q, %v", sql, rest, err)
	}
	return Analyze(&text), &text
}

// routeText routes a statement whose parameters are in text format.
func routeText(t testing.TB, schema *bind.Schema, sql string, values ...string) *Route {
	t.Helper()
	s, text := analyzeText(t, sql)
	var params bind.Params
	for _, v := range values {
		params.Values = append(params.Values, []byte(v))
	}
	var r Route
	if err := s.Route(schema, publicSession, text, &params, &r); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return &r
}

// destination returns the keys of a route, or else its target.
func destination(r *Route) string {
	if r.Target != ByKey {
		return r.Target.String()
	}
	var keys []string
	for _, k := range r.Keys {
		keys = append(keys, string(k.Text))
	}
	return strings.Join(keys, ",")
}

// wantRoutes checks a table with the columns destination and statement. "AllRows: words" also asks for words of the
// reason. The parameters are $1 = 7, $2 = 8, $3 = 7 and $4 = {7,8}.
func wantRoutes(t *testing.T, table string) {
	t.Helper()
	schema := shopSchema()
	for line := range strings.Lines(strings.TrimSpace(table)) {
		want, sql, _ := strings.Cut(strings.TrimSpace(line), " | ")
		want, words, _ := strings.Cut(strings.TrimSpace(want), ": ")
		r := routeText(t, schema, sql, "7", "8", "7", "{7,8}")
		if got := destination(r); got != want || !strings.Contains(r.Reason, words) {
			t.Errorf("%s\ngoes to %s (%s), want %s (%s)", sql, got, r.Reason, want, words)
		}
		if strings.Contains(r.Reason, "not parse") && !strings.Contains(words, "parse") {
			t.Errorf("%s: %s", sql, r.Reason)
		}
		if r.Reason == "" || (r.Hint != "") != (r.Target == AllRows) || strings.Contains(r.Reason+r.Hint, "{") {
			t.Errorf("%s has the reason %q and the hint %q", sql, r.Reason, r.Hint)
		}
		for _, k := range r.Keys {
			if k.Vnode != ring.Vnode(k.Text) {
				t.Errorf("%s: the key %s has the vnode %d", sql, k.Text, k.Vnode)
			}
		}
	}
}

func TestRouteByConditions(t *testing.T) {
	wantRoutes(t, `
		1        | select * from users where id = 1
		7        | select * from users where $1 = id
		-1       | select * from users where id= -1
		2        | select * from users where id = '002'
		7        | select * from users u where u.id = $1::bigint and name = 'x'
		7        | select * from users where id = cast($1 as integer)
		7        | select * from users where id operator(pg_catalog.=) $1
		7        | select * from users where id::text = $1
		7        | select * from users where id::bigint = $1
		1        | select * from only public.users where app.public.users.id = 1
		1        | select * from "Mixed" where "Key" = 1
		1        | select * from users u(a, b) where a = 1
		a b      | select * from labels where name = 'a b'
		1,3      | select * from users where id in (1, 3, 1, null)
		1,3      | select * from users where id = 1 or id = 3 and name = 'x'
		1        | select * from users where id in (1, 3) and id = 1
		7,8      | select * from users where id = any($4)
		7,8      | select * from users where id = any($4::bigint[])
		1,2      | select * from users where id = any('{1,2}')
		1,7      | select * from users where id = any(array[1, $1])
		1,2      | select * from users where id = any(array['1', '02']::int[])
		1,2      | select * from users where id in (values (1), (2))
		2        | select * from orders where (id, tenant) = (1, 2)
		2,4      | select * from orders where (id, tenant) in ((1, 2), (3, 4))
		Anywhere | select * from users where id = null
		Anywhere | select count(*) from users where id = any('{}')
		AllRows  | select * from users
		AllRows  | table users
		AllRows  | select * from users where name = 'x'
		AllRows  | select * from users where id > 1
		AllRows  | select * from users where id <> 1
		AllRows  | select * from users where id = id
		AllRows  | select * from users where id = 1 + 1
		AllRows  | select * from users where id = 1 or name = 'x'
		AllRows  | select * from users where not id = 1
		AllRows  | select * from users where (id = 1) is not true
		AllRows  | select * from users where id not in (1)
		AllRows  | select * from users where id = all('{}')
		AllRows  | select * from users where id in (1, boss)
		AllRows  | select * from users where id operator(public.=) 1
		AllRows  | select * from users u(name, id) where id = 1
		AllRows  | select * from "Mixed" where key = 1
		AllRows  | select * from orders where (id, tenant) > (1, 2)
		AllRows  | select * from labels where name::bigint = 1
		AllRows  | select * from labels where name::varchar(1) = 'a'
		AllRows  | select * from labels where name = 'a' collate "en"
		AllRows  | select * from users tablesample system (50) where id = 1
		Anywhere | select * from users where id = $9`)
	const id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	wantRoutes(t, id+" | select * from devices where id = '{"+strings.ToUpper(id)+"}'::uuid")
}

func TestRouteJoins(t *testing.T) {
	wantRoutes(t, `
		1       | select * from users u join orders o on o.tenant = u.id where u.id = 1
		1       | select * from users u, orders o, items i where i.tenant = o.tenant and u.id = i.tenant and o.tenant = 1
		1       | select * from orders join items using (tenant) where tenant = 1
		1       | select * from orders join items using (tenant) as j where j.tenant = 1
		1       | select * from orders natural join items where tenant = 1
		1       | select * from (orders join items using (tenant)) j where j.tenant = 1
		1       | select * from users u left join orders o on o.tenant = u.id where u.id = 1
		1       | select * from users u left join orders o on o.tenant = u.id where o.tenant = 1
		1       | select * from orders o right join users u on o.tenant = u.id where u.id = 1
		1       | select * from orders full join items using (tenant) where tenant = 1
		1       | select * from users u full join orders o on o.tenant = u.id where u.id = 1
		1,2     | select * from users u left join orders o on o.tenant = 2 where u.id = 1
		1,2     | select * from users a, users b where a.id = 1 and b.id = 2
		1       | select * from users u join labels l on l.name = u.id::text where u.id = 1
		01      | select * from users u join labels l on l.name = u.id::text where l.name = '01'
		1       | select * from users join generate_series(1, 3) g on true where id = 1
		1       | select * from users u join pg_class c on c.oid = u.boss where u.id = 1
		AllRows | select * from users u join orders o on o.tenant = u.id
		AllRows | select * from users u join orders o on o.id = u.id where u.id = 1
		AllRows | select * from users a join users b on b.id = a.boss where a.id = 1
		AllRows | select * from users a, users b where a.id = 1 or b.id = 1
		AllRows | select * from users u left join orders o on o.tenant = u.id and u.id = 1
		AllRows | select * from users u left join orders o on o.tenant = u.id and o.tenant = 1
		AllRows | select * from users u right join orders o on o.tenant = u.id and o.tenant = 1
		AllRows | select * from users u full join orders o on o.tenant = u.id and u.id = 1
		AllRows | select * from users u full join orders o on o.tenant = u.id and u.id = 1 and o.tenant = 1
		AllRows | select * from users u join labels l on l.name::bigint = u.id where u.id = 1
		AllRows | select * from users u join labels l on l.name::bigint = u.id where l.name = '01'
		AllRows: notes is on the home shard | select * from users u join notes n on n.id = u.id where u.id = 1`)
}

func TestRouteSubqueries(t *testing.T) {
	wantRoutes(t, `
		1        | select (select sum(total) from orders where tenant = u.id) from users u where id = 1
		1        | select * from users where id = 1 and not exists (select from items where tenant = id)
		1        | select * from users u, lateral (select * from orders where tenant = u.id limit 3) o where u.id = 1
		1        | select * from users where id = 1 and id in (select tenant from orders)
		1        | select * from users where id in (select tenant from orders where tenant = 1 limit 1)
		1        | select * from users where id = (select tenant from orders where tenant = 1 limit 1)
		1        | select * from (select tenant t, count(*) from orders group by 1) s where t = 1
		1        | select * from (select * from orders where tenant = 1 limit 5) s join items using (tenant)
		1        | select * from (select id from users union select tenant from orders) s where id = 1
		1,2      | select id from users where id = 1 except select tenant from orders where tenant = 2
		1        | with o as (select * from orders) select * from o where tenant = 1
		7        | with k as (select $1::bigint as id) select * from k join users using (id)
		1        | with users as (select * from users where id = 1) select * from users
		Anywhere | with users as (select 1) select * from users
		Anywhere | with recursive users as (select 1 n union select n + 1 from users) select * from users
		1        | with recursive r as (select * from orders where tenant = 1 union select o.* from orders o, r where o.tenant = 1) table r
		1        | select * from users where id = 1 for update of users
		AllRows  | with users as (select 1) select * from public.users
		AllRows  | with a as (table users), users as (select 1) table a
		AllRows  | select * from (with users as (select 1) table users) a, users
		AllRows  | with o as (select * from orders) select * from o a, o b where a.tenant = 1
		AllRows  | select * from users where id = 1 and exists (select from orders where tenant = id)
		AllRows  | select * from users u where exists (select from orders where tenant = 1 and u.id = 1 having true)
		AllRows  | select * from users where id = 1 and id not in (select tenant from orders)
		AllRows  | select * from users where id = 1 and id = (select tenant from orders)
		AllRows  | select * from users where id = 1 and id in (select tenant from orders limit 1)
		AllRows  | select * from (select * from users limit 5) s where id = 1
		AllRows  | select * from (select * from users offset 5) s where id = 1
		AllRows  | select * from (select * from users for update) s where id = 1
		AllRows  | select * from (select id, rank() over (order by name) from users) s where id = 1
		AllRows  | select * from (select distinct on (name) id from users) s where id = 1
		AllRows  | select * from (select id from users group by rollup (id)) s where id = 1
		AllRows  | select * from (select boss as id from users) s where id = 1
		AllRows  | select * from (select id from users union select id from orders) s where id = 1
		AllRows  | select * from (select (u).*, id from users u) s(a, b) where b = 1
		AllRows  | select * from users u, lateral (select u.id as k limit 0) s where u.boss = 1
		AllRows  | select * from users u left join lateral (select u.id as k) s on s.k = 1
		AllRows  | select * from users u where id = 1 and exists (select from items, unnest('{1}'::int[]) id where tenant = id)
		AllRows  | select * from users u where id = 1 and exists (select from orders u, items i where u.tenant = 1 and i.tenant = u.id)`)
}

// A sharded table counts wherever it stands.
func TestRouteMissesNoTable(t *testing.T) {
	var table strings.Builder
	for _, place := range []string{
		"select case when true then array[coalesce(%s)] end", "select 1 order by %s", "select 1 limit %s",
		"select 1 group by %s", "select 1 having %s > 0", "select count(*) filter (where %s > 0)",
		"select sum(1) over (rows %s preceding)", "select 1 window w as (partition by %s)", "values (%s)",
		"select * from generate_series(1, %s)", "select * from pg_class tablesample system (%s)",
		"select * from xmltable('/a' passing %s columns a int)", "select json_object('a': %s)", "select %s in (select 1)",
		"select (array[1])[%s]", "select distinct on (%s) 1", "update notes set (id, body) = (1, %s)",
		"insert into notes values (1) on conflict (id) do update set body = 1 where %s > 0",
		"delete from notes returning %s", "merge into notes using notes n on true when not matched and %s > 0 then do nothing",
		"call twice(%s)", "copy (select %s) to stdout", "explain select %s", "declare c cursor for select %s",
	} {
		fmt.Fprintf(&table, "AllRows | "+place+"\n", "(select max(id) from users)")
		fmt.Fprintf(&table, "AllRows: count_users | "+place+"\n", "(count_users())")
	}
	wantRoutes(t, table.String())
}

func TestRouteWrites(t *testing.T) {
	wantRoutes(t, `
		1       | insert into users values (1, 'a')
		2       | insert into orders values (1, 2, 3)
		42      | insert into users (name, id) values ('a', 41.6) returning *
		7,8     | insert into users (id) values ($1), ($2), ($3)
		7       | insert into orders (tenant, id) select $1, g from generate_series(1, 9) g
		1       | insert into items select tenant, id, 0 from orders where tenant = 1
		1       | insert into labels select id from users where id = 1
		1,2     | insert into items select 2, id, 0 from orders where tenant = 1
		1       | insert into items values ((select id from users where id = 1))
		1       | with o as (insert into orders values (5, 1) returning *) insert into items select tenant, id from o
		1       | with gone as (delete from orders where tenant = 1 returning tenant) select * from gone join items using (tenant)
		1       | insert into users values (1) on conflict do nothing
		1       | insert into users values (1) on conflict on constraint users_pkey do nothing
		1,2     | insert into users values (1), (2) on conflict (id) do update set id = excluded.id, name = excluded.name
		1       | insert into invoices values (5, 1) on conflict (tenant, id) do nothing
		7       | update users set name = 'a' where id = $1
		7       | update users set id = $3, name = 'a' where id = $1
		7       | update users set (name, id) = ('a', $3) where id = $1
		1,2     | update users set id = id where id in (1, 2)
		1       | update orders o set total = i.price from items i where i.tenant = o.tenant and o.tenant = 1
		1       | delete from items using orders where items.tenant = orders.tenant and orders.tenant = 1
		1       | with users as (select 1) delete from users where id = 1
		7       | merge into users u using (values ($1::bigint)) s(k) on u.id = s.k when matched then delete when not matched then insert values (k)
		1       | merge into users u using orders o on u.id = o.tenant and u.id = 1 when matched then update set name = 'a'
		Home    | update notes set body = 'a'
		Anywhere: cursor  | update users set name = 'a' where current of c
		AllRows: default  | insert into users (name) values ('a') returning id
		AllRows: default  | insert into users values (1), (default)
		AllRows: default  | insert into users default values
		AllRows: default  | insert into orders values (1)
		AllRows: default  | insert into users overriding user value values (1)
		AllRows: computes | insert into users values (1 + 1)
		AllRows: computes | insert into users select name::bigint from labels where name = '01'
		AllRows: computes | insert into items select id from orders where tenant = 1
		AllRows: computes | insert into orders select g.*, 1 from generate_series(1, 9) g
		AllRows: sequence | insert into orders values (nextval('users_id_seq'), 1)
		AllRows: confine  | insert into items select tenant from orders
		AllRows: home     | insert into notes select id from users where id = 1
		AllRows: CONFLICT | insert into invoices values (5, 1) on conflict (id) do nothing
		AllRows: CONFLICT | insert into invoices values (5, 1) on conflict do nothing
		AllRows: CONFLICT | insert into invoices values (5, 1) on conflict on constraint invoices_pkey do nothing
		AllRows: change   | insert into users values (1) on conflict (id) do update set id = 2
		AllRows: change   | update users set id = $2 where id = $1
		AllRows: change   | update users set id = 1 where id in (1, 2)
		AllRows: change   | update users set id = id + 1 where id = 1
		AllRows: change   | update users set id = default where id = 1
		AllRows: change   | update users set (id, name) = (select 2, 'a') where id = 1
		AllRows: change   | update users set id = 1 where current of c
		AllRows: change   | merge into users u using (select 1) s on u.id = 1 when matched then update set id = 2
		AllRows | update users set name = 'a'
		AllRows | delete from users using orders where tenant = 1
		AllRows | with gone as (delete from users returning id) select * from gone where id = 1
		AllRows | merge into users u using orders o on u.id = o.tenant and u.id = 1 when not matched then insert values (1)
		AllRows | merge into users u using (select 1 k) s on u.id = k when not matched by source then delete
		AllRows | merge into users u using json_each('{}') on u.id = 1 when not matched then insert values (id)`)
}

func TestRouteOtherStatements(t *testing.T) {
	wantRoutes(t, `
		Anywhere   | select 1
		Anywhere   | show time zone
		Anywhere   | select set_config('search_path', '', false)
		Anywhere   | select * from information_schema.tables, pg_class
		Anywhere   | fetch 10 from c
		Home       | select * from notes
		Home       | select * from archive.users
		Home       | select * from note_view, user_totals
		Home       | select * from pg_sequences
		Home       | select last_value from users_id_seq
		Home       | select nextval('users_id_seq')
		Home       | select pg_advisory_xact_lock(1)
		Home       | select pg_notify('a', 'b')
		Home       | select lo_get(1)
		Home       | listen a
		Home       | notify a
		Home       | select count_notes()
		Home       | select twice(1)
		Home       | select no_such_function()
		Home       | select pg_terminate_backend(1)
		Home       | update pg_class set relname = 'a'
		Home       | declare c cursor with hold for select 1
		Home       | do $$ begin delete from notes; end $$
		Home       | prepare p as select * from notes
		Home       | execute p(1)
		Home       | lock table notes
		Home       | copy notes from stdin
		Home       | copy (select 1) to '/tmp/a'
		Home       | create table a as select * from notes
		Home       | create temp table a (like users)
		Home       | drop table pg_temp.a
		Home       | create index on user_totals (id)
		Home       | refresh materialized view note_totals
		Home       | drop materialized view user_totals
		Home       | create database a
		Home       | grant connect on database app to a
		Home       | alter system set work_mem = 1
		Home       | checkpoint
		Home: parse | selec 1
		1          | select twice(boss), lower(name), pg_catalog.upper(name) from users where id = 1
		1          | copy (select * from users where id = 1) to stdout
		1          | explain (analyze, buffers) delete from users where id = 1
		1          | explain (route) select * from users where id = 1
		1          | declare c cursor with hold for select * from users where id = 1
		EveryShard | create table a (id serial, u bigint references users)
		EveryShard | create view v as select count_users() from users
		EveryShard | truncate users, notes
		EveryShard | vacuum
		AllRows: user_view reaches | select * from user_view where id = 1
		AllRows: count_users  | select count_users()
		AllRows: upper        | select upper('a')
		AllRows: count_notes  | select count_notes() from users where id = 1
		AllRows: no_such      | select no_such_function() from users where id = 1
		AllRows: advisory     | select pg_advisory_lock(id) from users where id = 1
		AllRows: runs queries | select query_to_xml('table users', true, true, '')
		AllRows: DO           | do $$ begin delete from Users where id = 1; end $$
		AllRows: count_users  | do $$ begin perform count_users(); end $$
		AllRows: PREPARE      | prepare p as select * from users where id = 1
		AllRows: LOCK         | lock table users
		AllRows: COPY         | copy users to stdout
		AllRows: COPY         | copy users from stdin
		AllRows: stores       | create table a as select * from users where id = 1
		AllRows: stores       | select * into a from users where id = 1
		AllRows: stores       | create materialized view a as select * from users
		AllRows: view user_totals | refresh materialized view user_totals
		AllRows: temporary    | create temp view a as select * from users
		AllRows: temporary    | create function pg_temp.f() returns bigint language sql as 'select id from users'
		AllRows: hide         | create temp table users (id int)
		AllRows: not parse    | selec * from users`)
}

// The statements have the forms that these clients send.
func TestRouteWhatClientsSend(t *testing.T) {
	for client, table := range map[string]string{
		"Django": `
			5       | SELECT "users"."id", "users"."name" FROM "users" WHERE "users"."id" = 5 LIMIT 21
			5       | SELECT (1) AS "a" FROM "orders" INNER JOIN "users" ON ("orders"."tenant" = "users"."id") WHERE "orders"."tenant" = 5 LIMIT 1
			5       | UPDATE "users" SET "name" = CASE WHEN ("users"."id" = 5) THEN 'a' ELSE NULL END WHERE "users"."id" IN (5)
			5       | DECLARE "_django_curs_1_sync_1" NO SCROLL CURSOR WITH HOLD FOR SELECT "orders"."id" FROM "orders" WHERE "orders"."tenant" = 5
			AllRows | INSERT INTO "users" ("name") VALUES ('a') RETURNING "users"."id"
			AllRows | UPDATE "orders" SET "tenant" = 5, "total" = 1 WHERE "orders"."id" = 9`,
		"Rails": `
			7        | SELECT "users".* FROM "users" WHERE "users"."id" = $1 LIMIT $2
			7        | DELETE FROM "users" WHERE "users"."id" IN (SELECT "users"."id" FROM "users" WHERE "users"."id" = $1 LIMIT $2)
			Home     | SELECT pg_try_advisory_lock(123456789)
			Anywhere | SELECT a.attname, format_type(a.atttypid, a.atttypmod), col_description(a.attrelid, a.attnum) FROM pg_attribute a WHERE a.attrelid = '"users"'::regclass`,
		"Prisma": `
			7 | SELECT "public"."users"."id" FROM "public"."users" WHERE ("public"."users"."id" = $1 AND 1=1) LIMIT $2 OFFSET $3
			7 | SELECT COUNT(*) FROM (SELECT "public"."orders"."id" FROM "public"."orders" WHERE "public"."orders"."tenant" = $1 OFFSET $2) AS "sub"
			7 | INSERT INTO "public"."users" ("id","name") VALUES ($1,$2) ON CONFLICT ("id") DO UPDATE SET "name" = $2 WHERE ("public"."users"."id" = $3 AND 1=1) RETURNING "public"."users"."id"
			7 | SELECT "t1"."id", "o"."data" FROM "public"."users" AS "t1" LEFT JOIN LATERAL (SELECT COALESCE(JSONB_AGG("t3"."id"), '[]') AS "data" FROM (SELECT "t2".* FROM "public"."orders" AS "t2" WHERE "t1"."id" = "t2"."tenant") AS "t3") AS "o" ON true WHERE "t1"."id" = $1`,
		"SQLAlchemy": `
			5        | SELECT users_1.id AS users_1_id FROM users AS users_1 WHERE users_1.id = 5
			5        | SELECT * FROM (SELECT users.id AS users_id FROM users WHERE users.id = 5 LIMIT 1) AS anon_1 LEFT OUTER JOIN orders AS orders_1 ON anon_1.users_id = orders_1.tenant
			Anywhere | SELECT users.id FROM users WHERE users.id IN (NULL) AND (1 != 1)
			Anywhere | select pg_catalog.version(), current_schema()`,
		"pg_dump": `
			Anywhere | SELECT set_config(name, 'view, foreign-table', false) FROM pg_settings WHERE name = 'restrict_nonsystem_relation_kind'
			Home     | SELECT pg_catalog.setval('public.users_id_seq', 9, true)
			Home     | PREPARE dumpFunc(pg_catalog.oid) AS SELECT pg_get_function_result($1)`,
	} {
		t.Run(client, func(t *testing.T) { wantRoutes(t, table) })
	}
}

func TestRouteTellsWhatAStatementNames(t *testing.T) {
	schema := shopSchema()
	for sql, want := range map[string]string{
		"select * from notes":                   "",
		"select * from users where id = 1":      "sharded",
		"select * from user_view":               "sharded",
		"select * from switching where id = 1":  "sharded switching",
		"select * from nowhere":                 "unknown",
		"select nothing()":                      "unknown",
		"select * from users, nowhere":          "sharded unknown",
		"create table nowhere (id int)":         "",
		"alter table notes add a int":           "",
		"alter table users add a int":           "sharded",
		"truncate switching":                    "sharded switching",
		"drop table notes, public.users":        "sharded",
		"drop index users_pkey":                 "sharded",
		"alter index users_pkey rename to a":    "sharded",
		"drop trigger a on users":               "sharded",
		"comment on column users.id is 'a key'": "sharded",
		"drop view user_view":                   "",
	} {
		r := routeText(t, schema, sql)
		var got []string
		for name, set := range map[string]bool{"sharded": r.Sharded, "switching": r.Switching, "unknown": r.Unknown} {
			if set {
				got = append(got, name)
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != want {
			t.Errorf("%s names %v, want %q", sql, got, want)
		}
	}
}

func TestRouteWithoutShardedTables(t *testing.T) {
	schema := bind.NewSchema(pgcatalog.Snapshot{}, nil)
	for sql, want := range map[string]Target{
		"select * from users where id = 1":         Home,
		"select f()":                               Home,
		"select query_to_xml('', true, true, '')":  Home,
		"do 'begin end'":                           Home,
		"select now(), relname from pg_class":      Anywhere,
		"alter table users add column name text":   EveryShard,
		"create temp view a as select * from b, c": Home,
	} {
		if r := routeText(t, schema, sql); r.Target != want || r.Unknown || r.Sharded {
			t.Errorf("%s has the route %+v, want %v", sql, r, want)
		}
	}
}

func TestOneStatementServesEveryTextSchemaAndPath(t *testing.T) {
	s, _ := analyzeText(t, "select * from users where id = 1")
	_, text := analyzeText(t, "select * from users where id = 12345")
	shop, session := shopSchema(), &bind.Session{SearchPath: []string{"public"}, UTF8: true}
	var r Route
	want := func(schema *bind.Schema, want string) {
		t.Helper()
		if err := s.Route(schema, session, text, nil, &r); err != nil || destination(&r) != want {
			t.Errorf("the route is %s, %v, want %s", destination(&r), err, want)
		}
	}
	want(shop, "12345")
	want(bind.NewSchema(pgcatalog.Snapshot{}, nil), "Home")
	want(shop, "12345")
	session.SearchPath[0] = "archive"
	want(shop, "Home")
}

func TestRouteInAnotherEncoding(t *testing.T) {
	schema, latin1 := shopSchema(), &bind.Session{SearchPath: []string{"public"}}
	for sql, want := range map[string]string{
		"update users set name = 'Ren\xe9' where id = 1": "1",
		"select * from labels where name = 'Ren\xe9'":    "AllRows",
		"select * from caf\xe9":                          "AllRows",
		"select * from nowhere":                          "Home",
	} {
		s, text := analyzeText(t, sql)
		var r Route
		if err := s.Route(schema, latin1, text, nil, &r); err != nil || destination(&r) != want {
			t.Errorf("%q goes to %s, %v, want %s", sql, destination(&r), err, want)
		}
	}
}

func TestRouteNamesAndRefusesSettings(t *testing.T) {
	schema := shopSchema()
	for sql, want := range map[string]string{
		"set time zone 'UTC'":                      "timezone",
		`set "App".Tenant = 1`:                     "app.tenant",
		"reset role":                               "role",
		"reset all":                                "*",
		"set names 'latin1'":                       "client_encoding",
		"set schema 'a'":                           "search_path",
		"set session authorization a":              "session_authorization",
		"select set_config(lower('A'), '', false)": "*",
		"set session characteristics as transaction read only":                  "default_transaction_read_only",
		"select set_config('App.A', '1', true), set_config($2::text, '', true)": "app.a app.b",
		"select current_setting('ringside.mover')":                              "",
		"select set_config('Ringside.mover', 'on', true)":                       "42501",
		"select 1 from users where id = 1 and set_config($1, 'on', true) > ''":  "42501",
		"prepare p as select pg_catalog.set_config('ringside.a', '', false)":    "42501",
	} {
		s, text := analyzeText(t, sql)
		var r Route
		err := s.Route(schema, publicSession, text, &bind.Params{Values: [][]byte{[]byte("ringside.a"), []byte("app.b")}}, &r)
		got := strings.Join(r.Settings, " ")
		if refusal, ok := errors.AsType[*syntax.Error](err); ok {
			got = refusal.Code
		}
		if got != want {
			t.Errorf("%s gives %q, %v, want %q", sql, got, err, want)
		}
	}
}

func TestRouteOfLargeStatements(t *testing.T) {
	var doubling strings.Builder
	doubling.WriteString("with c0 as (select id from users where id = 1)")
	for i := range 60 {
		fmt.Fprintf(&doubling, ", c%d as (select *, * from c%d)", i+1, i)
	}
	wantRoutes(t, "AllRows: too complex | "+doubling.String()+" table c60\n"+
		"1,2 | insert into users values (1, 'a')"+strings.Repeat(", (2, 'b')", 5000)+"\n"+
		"1,2 | select * from users where id in (1"+strings.Repeat(", 2", 5000)+")\n"+
		"1,2 | select * from users where id = 1"+strings.Repeat(" or id = 2", 2000)+"\n"+
		"1 | select * from users where id = 1"+strings.Repeat(" union all select * from users where id = 1", 100)+"\n"+
		"1 | select * from orders"+strings.Repeat(" join (table items) using (tenant)", 50)+" where tenant = 1")
}

// pointRead does for the statement of pgbench -S what the endpoint does for each.
func pointRead(t testing.TB) func() {
	schema := bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{{OID: 1, Schema: "public", Name: "pgbench_accounts", Kind: "r",
		Columns: []pgcatalog.Column{{Name: "aid", Type: 23, Modifier: -1}}}}},
		[]bind.ShardedTable{{Name: "public.pgbench_accounts", Column: "aid"}})
	sql, cache := []byte("SELECT abalance FROM pgbench_accounts WHERE aid = 54321;"), NewCache(1<<20)
	s, first := analyzeText(t, string(sql))
	cache.Put(first.Shape, s)
	var scanner syntax.Scanner
	var text syntax.Scanned
	var r Route
	return func() {
		_, err := scanner.Next(sql, &text)
		if err == nil {
			err = cache.Get(text.Shape).Route(schema, publicSession, &text, nil, &r)
		}
		if err != nil || r.Target != ByKey {
			t.Fatalf("the route is %+v, %v", r, err)
		}
	}
}

func TestPointReadAllocatesNothing(t *testing.T) {
	if n := testing.AllocsPerRun(100, pointRead(t)); n != 0 {
		t.Errorf("a point read allocates %v times", n)
	}
}

func BenchmarkPointRead(b *testing.B) {
	read := pointRead(b)
	b.ReportAllocs()
	for b.Loop() {
		read()
	}
}

func BenchmarkNewShape(b *testing.B) {
	schema := shopSchema()
	b.ReportAllocs()
	for b.Loop() {
		routeText(b, schema, "select u.name, sum(total) from users u join orders on tenant = u.id where u.id = 1 group by 1")
	}
}
