package scatter

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/realpg"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// users, orders, items, events and secrets are sharded by a number, and labels by a text. regions is a reference table.
const fixtureSQL = `
create table regions (id int primary key, name text, rate numeric);
insert into regions select i, 'r' || i % 4, i / 4.0 from generate_series(0, 6) i;
create table notes (id int primary key, body text);
insert into notes select i, 'n' || i from generate_series(1, 9) i;
create table users (id int8 primary key, name text, region int, extra json, serial serial);
insert into users select i, 'u' || i % 5, nullif(i % 5, 4), json_build_object('i', i) from generate_series(1, 14) i;
create table orders (
	tenant int not null, id int primary key, region int, small int2, big int8, price numeric, f4 float4, f8 float8,
	took interval, note text, paid bool, tags int[], doc jsonb);
insert into orders select i % 12 + 1, i, nullif(i % 5, 3), nullif(i % 7, 0), i * 1e15::int8,
	(i % 41 / 8.0)::numeric(6, 3), i % 9 / 4.0, i % 11 / 8.0, i * interval '1 day 7 minutes',
	(array['a', 'B', 'c', null])[i % 4 + 1],
	nullif(i % 3, 2) = 0, array[i % 3, i % 4], jsonb_build_object('k' || i % 2, i % 3) from generate_series(1, 300) i;
create table items (tenant int not null, id int, qty int, primary key (tenant, id));
insert into items select i % 7 * 2 + 3, i, i % 4 from generate_series(1, 30) i;
create table labels (code varchar(9) primary key, weight int);
insert into labels select i, i % 3 from generate_series(5, 20) i;
create table events (tenant int not null, day int) partition by range (day);
create table early partition of events for values from (0) to (5);
create table late partition of events default;
insert into events select i % 9, i % 10 from generate_series(1, 40) i;
create table secrets (tenant int not null); alter table secrets enable row level security;

create view paid as select o.tenant, o.id, u.name from orders o join users u on u.id = o.tenant where o.paid;
create view totals as select region, sum(price) as total, count(*) as n from orders group by region order by 1;
create view newest as select * from paid order by id desc;
create view dice as select random() as x from regions;
create view barrier with (security_barrier) as select id from users;
create view exposed as table secrets;
create function rate_of(int) returns numeric stable language sql as 'select rate from regions where id = $1';
create function body_of(int) returns text stable language sql as 'select body from notes where id = $1';
create function spent(int8) returns numeric stable language sql as 'select sum(price) from orders where tenant = $1';
create aggregate product(numeric) (sfunc = numeric_mul, stype = numeric);
create schema ringside;
create function ringside.same_key(old anyelement, unchanged bool) returns anyelement language plpgsql as
	'begin if not unchanged then raise feature_not_supported; end if; return old; end';
create function ringside.staying_key(key anyelement, value anycompatible) returns anyelement language plpgsql as
	'declare old text := key; begin key := value; if key::text is distinct from old then raise feature_not_supported;
	end if; return key; end';
create function ringside.unchanged(same bool) returns bool stable language plpgsql as
	'begin if not same then raise serialization_failure; end if; return true; end';
create function ringside.exact_collation(text) returns bool stable language sql as 'select true';
create function ringside.keeps_key(regclass, text[], text[]) returns bool stable language sql as 'select true'`

const catalogSQL = `select json_build_object('relations', (
	select json_agg(json_build_object('oid', c.oid::int8, 'schema', 'public', 'name', relname, 'kind', relkind,
		'row_security', relrowsecurity, 'security_barrier', reloptions is not null,
		'parents', array(select inhparent::int8 from pg_inherits where inhrelid = c.oid),
		'primary_key', array(select attname from pg_constraint, pg_attribute
			where conrelid = c.oid and contype = 'p' and attrelid = c.oid and attnum = any (conkey)),
		'columns', array(select json_build_object('name', attname, 'type', atttypid::int8, 'uses_sequence', atthasdef,
				'not_null', attnotnull)
			from pg_attribute where attrelid = c.oid and attnum > 0 order by attnum),
		'uses', json_build_object('relations', array(select refobjid::int8 from pg_depend where refclassid = c.tableoid
			and objid in (select oid from pg_rewrite where ev_class = c.oid
				union select oid from pg_policy where polrelid = c.oid)))))
	from pg_class c where relnamespace = 'public'::regnamespace and relkind in ('r', 'p', 'v')
), 'functions', (select json_agg(f) from (
	select min(oid::int8) as oid, pronamespace::regnamespace as schema, proname as name, min(prokind::text) as kind,
		max(provolatile::text) as volatility, bool_or(proretset) as returns_set,
		min(prosrc) filter (where oid >= 16384) as source, min('sql') filter (where oid >= 16384) as language
	from pg_proc group by 2, 3) f))`

const shardCount = 3

// fixture is one database with all rows. A shard is a value of a setting, which the condition of Confine reads, so a
// table that a plan fails to confine has too many rows.
type fixture struct {
	*testing.T
	conn   *pgconn.PgConn
	schema *bind.Schema
}

func newFixture(t *testing.T) fixture {
	conn, err := pgconn.Connect(t.Context(), rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Conn().Close() })
	f := fixture{T: t, conn: conn}
	f.run("set jit = off;" + fixtureSQL + "; analyze orders, users, items")
	f.schema = fixtureSchema(t, []byte(f.run(catalogSQL).rows[0]))
	return f
}

func fixtureSchema(t testing.TB, encoded []byte) *bind.Schema {
	var catalog pgcatalog.Snapshot
	if err := json.Unmarshal(encoded, &catalog); err != nil {
		t.Fatal(err)
	}
	tables := []bind.ShardedTable{{Name: "public.users", Column: "id"}, {Name: "public.labels", Column: "code"}}
	for _, name := range []string{"orders", "items", "events", "secrets"} {
		tables = append(tables, bind.ShardedTable{Name: "public." + name, Column: "tenant"})
	}
	return bind.NewSchema(catalog, tables, bind.ReferenceTable{Name: "public.regions", Complete: true})
}

// each runs a check for each statement, in a transaction that is rolled back.
func (f fixture) each(statements []string, check func(f fixture, sql string)) {
	for i, sql := range statements {
		f.Run(fmt.Sprint(i), func(t *testing.T) {
			f := fixture{t, f.conn, f.schema}
			defer func() {
				if f.run("rollback"); t.Failed() {
					t.Log(sql)
				}
			}()
			f.run("begin")
			check(f, sql)
		})
	}
}

type answer struct {
	count int64
	types []uint32
	rows  []string
}

// try returns the result of the last statement of a text.
func (f fixture) try(sql string) (a answer, err error) {
	results := f.conn.Exec(f.Context(), sql)
	for results.NextResult() {
		r := results.ResultReader()
		a = answer{}
		for _, field := range r.FieldDescriptions() {
			a.types = append(a.types, field.DataTypeOID)
		}
		for r.NextRow() {
			var values []string
			for _, v := range r.Values() {
				if v == nil {
					v = []byte("NULL")
				}
				values = append(values, string(v))
			}
			a.rows = append(a.rows, strings.Join(values, "|"))
		}
		tag, _ := r.Close()
		a.count = tag.RowsAffected()
	}
	return a, results.Close()
}

func (f fixture) run(sql string) answer {
	f.Helper()
	a, err := f.try(sql)
	if err != nil {
		f.Fatalf("%v\n%s", err, sql)
	}
	return a
}

func scan(t testing.TB, sql string) *syntax.Scanned {
	t.Helper()
	var text syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return &text
}

// build calls Build until it has no more questions.
func build(schema *bind.Schema, text *syntax.Scanned, answer func(Question) Answer) (*GenericPlan, error) {
	in := Request{Text: text, Schema: schema, Path: []string{"public"}}
	for {
		plan, questions, err := Build(in)
		if len(questions) == 0 {
			return plan, err
		}
		for _, q := range questions {
			in.Answers = append(in.Answers, answer(q))
		}
	}
}

// execution is a plan with what fills it.
type execution struct {
	*GenericPlan
	Fill
}

func (x *execution) sql(t Template) string { return string(t.Append(nil, &x.Fill)) }

func (f fixture) tryPlan(sql string) (x *execution, err error) {
	x = &execution{Fill: Fill{
		Text: scan(f, sql), Now: "'" + f.run("select now()").rows[0] + "'", StatementTime: "'2001-02-03 04:05:06+00'",
		Confine: func(key, _ string) string {
			return fmt.Sprintf("%s::int %% %d = current_setting('test.shard')::int", key, shardCount)
		},
	}}
	x.GenericPlan, err = build(f.schema, x.Text, func(q Question) Answer {
		if q.Kind == ViewQuestion {
			return Answer{Question: q, Definition: f.run("select pg_get_viewdef('" + q.Name + "')").rows[0]}
		}
		return Answer{Question: q, Type: f.run(x.sql(q.Select) + " limit 0").types[0]}
	})
	return x, err
}

func (f fixture) plan(sql string) *execution {
	f.Helper()
	x, err := f.tryPlan(sql)
	if err != nil {
		f.Fatal(err)
	}
	return x
}

// shardsOf returns the shards that must run a Part.
func (x *execution) shardsOf(part *Part) (shards []int) {
	var reader bind.KeyReader
	reader.Reset(x.Text, nil, true)
	keys, confined := part.Keys(&reader, nil)
	for shard := range shardCount {
		has := func(k bind.Key) bool {
			n, _ := strconv.Atoi(string(k.Text))
			return n%shardCount == shard
		}
		if !confined || slices.ContainsFunc(keys, has) || len(keys) == 0 && shard == 0 {
			shards = append(shards, shard)
		}
	}
	return shards
}

func onShard(shard int, sql string) string { return fmt.Sprintf("set test.shard = %d; %s", shard, sql) }

// query does with a plan what the engine does. It also returns how many rows the shards have given.
func (f fixture) query(plan *execution) (a answer, gathered int64) {
	for _, l := range plan.Lookups {
		plan.Keys = append(plan.Keys, "'"+f.run("select array(" + plan.sql(l.Keys) + ")").rows[0]+"'")
	}
	for i, part := range plan.GenericPlan.Parts {
		table, columns, sql := fmt.Sprint("part", i), "", plan.sql(part.SQL)
		if plan.Locking == LockInOrder {
			sql = f.lockedRows(sql, len(plan.Order))
		}
		if plan.Final == nil {
			columns = "(" + numberedList(len(f.run(onShard(0, sql)).types)) + ")"
		}
		f.run(fmt.Sprintf("create temporary table %s %s as %s with no data", table, columns, sql))
		for _, shard := range plan.shardsOf(&part) {
			gathered += f.run(onShard(shard, fmt.Sprintf("insert into %s (%s)", table, sql))).count
		}
		plan.Fill.Parts = append(plan.Fill.Parts, "table "+table)
	}
	if plan.Final != nil {
		return f.run(onShard(-1, plan.sql(*plan.Final))), gathered
	}
	visible := len(f.run("table part0").types) - len(plan.Order)
	if plan.SumsCounts {
		sums := "sum(" + strings.ReplaceAll(numberedList(visible), ", ", ")::int8, sum(") + ")::int8"
		return f.run("select " + sums + " from part0"), gathered
	}
	merge, separator := "select "+numberedList(visible)+" from part0", " order by "
	for i, key := range plan.Order {
		merge += separator + numbered(visible+i) + map[bool]string{true: " desc"}[key.Descending] +
			map[bool]string{true: " nulls first", false: " nulls last"}[key.NullsFirst]
		separator = ", "
	}
	if limit, offset, ok := plan.Bounds(plan.Text, nil); ok {
		merge += fmt.Sprintf(" limit %d offset %d", limit, offset)
	} else {
		limit, offset, _ := strings.Cut(f.run(plan.sql(*plan.BoundsSQL)).rows[0], "|")
		merge += " limit " + limit + " offset " + offset
	}
	return f.run(merge), gathered
}

// lockedRows turns a Part with LockInOrder into a query of the rows that it locks, each with its own sort keys.
func (f fixture) lockedRows(sql string, keys int) string {
	columns := len(f.run(onShard(0, sql)).types)
	visible := columns - keys - 2
	var lags, names string
	for i := range keys {
		lags += fmt.Sprintf(", lag(%s, %d) over () as key%d", numbered(visible+2+i), LockWindow, i)
		names += fmt.Sprint(", key", i)
	}
	return fmt.Sprintf("select %s%s from (select *%s from (%s) p (%s)) p where %s",
		numberedList(visible), names, lags, sql, numberedList(columns), numbered(visible))
}

func numberedList(n int) string {
	names := make([]string, n)
	for i := range names {
		names[i] = numbered(i)
	}
	return strings.Join(names, ", ")
}

// compare checks an answer. The order of its rows counts if the statement has ORDER BY in capitals.
func (f fixture) compare(sql string, got, want answer) {
	f.Helper()
	if !strings.Contains(sql, "ORDER BY") {
		slices.Sort(got.rows)
		slices.Sort(want.rows)
	}
	if !slices.Equal(got.types, want.types) || !slices.Equal(got.rows, want.rows) || got.count != want.count {
		f.Errorf("\n got %.500s\nwant %.500s", fmt.Sprint(got), fmt.Sprint(want))
	}
}
