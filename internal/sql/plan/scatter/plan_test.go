package scatter

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/syntax"
)

// Promise P10: a plan gives what one server gives, or there is none.
func TestPlansAnswerAsOneServer(t *testing.T) {
	shared := newFixture(t)
	part := func(name string, test func(f fixture)) {
		t.Run(name, func(t *testing.T) { test(fixture{t, shared.conn, shared.schema}) })
	}
	queries := func(statements []string, streamed bool, mostRows int64) func(fixture) {
		return func(f fixture) {
			f.each(statements, func(f fixture, sql string) {
				want, plan := f.run(sql), f.plan(sql)
				got, rows := f.query(plan)
				f.compare(sql, got, want)
				if (plan.Final == nil) != streamed || rows > mostRows {
					f.Errorf("streamed: %v; the shards gave %d rows for %v", plan.Final == nil, rows, plan.Parts)
				}
			})
		}
	}
	part("streamed", queries(streamedQueries, true, 1000))
	part("reduced", queries(reducedQueries, false, 100))
	part("gathered", queries(gatheredQueries, false, 1000))
	part("writes", func(f fixture) { f.each(writes, checkWrite) })
	part("a changed key", func(f fixture) {
		f.each([]string{
			`update orders set tenant = 7 where id = 5`, `update orders set (id, tenant) = (id, null)`,
			`update labels set code = '0' || code`,
		}, func(f fixture, sql string) {
			_, err := f.try(onShard(0, f.plan(sql).Parts[0].SQL))
			if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "0A000" {
				f.Errorf("got %v", err)
			}
		})
	})
	part("refused", checkRefusals)
	part("texts", checkTexts)
}

func checkWrite(f fixture, sql string) {
	const contents = "select o::text from orders o union all select l::text from labels l"
	f.run("savepoint before")
	want, wantContents := f.run(sql), f.run(contents)
	f.run("rollback to before")
	var got answer
	plan := f.plan(sql)
	for shard := range shardCount {
		a := f.run(onShard(shard, plan.Parts[0].SQL))
		got = answer{got.count + a.count, a.types, append(got.rows, a.rows...)}
	}
	f.compare(sql, got, want)
	f.compare(sql, f.run(contents), wantContents)
}

func checkRefusals(f fixture) {
	for _, c := range refusals {
		_, err := New(f.input(c[0]))
		if e, ok := errors.AsType[*syntax.Error](err); !ok || e.Code != "0A000" || e.Hint == "" ||
			!strings.Contains(e.Message, c[1]) {
			f.Errorf("%s: got %v, want a refusal with %q", c[0], err, c[1])
		}
	}
	failure := errors.New("the session has ended")
	for _, sql := range []string{`table paid`, `select now() from users`, `select avg(id + 1) from users`} {
		in := f.input(sql)
		in.View = func(string, string) (string, error) { return "", failure }
		in.Now = func() (string, error) { return "", failure }
		in.Describe = func(string) ([]uint32, error) { return nil, failure }
		if _, err := New(in); !errors.Is(err, failure) {
			f.Errorf("%s: got %v, want the error of the callback", sql, err)
		}
	}
}

// checkTexts shows what shards are asked, which the answers alone do not tell.
func checkTexts(f fixture) {
	for _, c := range []struct {
		sql   string
		want  Plan
		final string
	}{
		{sql: `select id from users order by name desc limit 10 offset 20`, want: Plan{
			Parts: []Part{{
				`SELECT users.id, users.name FROM users users WHERE mine(users.id) ORDER BY users.name DESC LIMIT 30`,
			}},
			Order:  []SortKey{{Descending: true, NullsFirst: true}},
			Bounds: `SELECT 10::bigint, 20::bigint`,
		}},
		{sql: `select statement_timestamp() as at from users u limit $1`, want: Plan{
			Parts: []Part{{
				`SELECT '2001-02-03 04:05:06+00'::timestamp with time zone AS at FROM users u WHERE mine(u.id) LIMIT $1`,
			}},
			Bounds: `SELECT $1::bigint, NULL::bigint`,
		}},
		{
			sql: `select avg(id), sum(id) from orders o where paid group by note`,
			want: Plan{Parts: []Part{{`SELECT o.note AS c1, pg_catalog.sum(o.id) AS c2, pg_catalog.count(o.id) AS c3 ` +
				`FROM orders o WHERE (o.paid AND mine(o.tenant)) GROUP BY 1`}}},
			final: `SELECT (pg_catalog.sum(ringside_1.c2) / pg_catalog.sum(ringside_1.c3)), ` +
				`pg_catalog.sum(ringside_1.c2)::bigint FROM (part) ringside_1 GROUP BY ringside_1.c1`,
		},
	} {
		in := f.input(c.sql)
		in.Confine = func(key, _ string) string { return "mine(" + key + ")" }
		got, err := New(in)
		if err != nil {
			f.Fatal(err)
		}
		final := ""
		if got.Final != nil {
			final, got.Final = got.Final([]string{"part"}), nil
		}
		if !reflect.DeepEqual(*got, c.want) || final != c.final {
			f.Errorf("%s:\n got %+v\n     %s\nwant %+v\n     %s", c.sql, *got, final, c.want, c.final)
		}
	}
}
