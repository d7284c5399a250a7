package scatter

import (
	"errors"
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
				if (plan.Final == nil && !plan.SumsCounts) != streamed || rows > mostRows {
					f.Errorf("the shards gave %d rows for\n%v", rows, plan.GenericPlan)
				}
			})
		}
	}
	part("streamed", queries(streamedQueries, true, 1000))
	part("reduced", queries(reducedQueries, false, 100))
	part("gathered", queries(gatheredQueries, false, 1000))
	part("long lists", func(f fixture) {
		f.each(longLists(), func(f fixture, sql string) {
			got, _ := f.query(f.plan(sql))
			f.compare(sql, got, f.run(sql))
		})
	})
	part("writes", func(f fixture) { f.each(writes, checkWrite) })
	part("a changed key", func(f fixture) {
		f.each([]string{
			`update orders set tenant = 7 where id = 5`, `update orders set (id, tenant) = (id, null)`,
			`update labels set code = '0' || code`,
		}, func(f fixture, sql string) {
			plan := f.plan(sql)
			_, err := f.try(onShard(0, plan.sql(plan.GenericPlan.Parts[0].SQL)))
			if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "0A000" {
				f.Errorf("got %v", err)
			}
		})
	})
	part("refused", checkRefusals)
}

func checkWrite(f fixture, sql string) {
	const contents = "select o::text from orders o union all select l::text from labels l"
	f.run("savepoint before")
	want, wantContents := f.run(sql), f.run(contents)
	f.run("rollback to before")
	var got answer
	plan := f.plan(sql)
	for shard := range shardCount {
		a := f.run(onShard(shard, plan.sql(plan.GenericPlan.Parts[0].SQL)))
		got = answer{got.count + a.count, a.types, append(got.rows, a.rows...)}
	}
	f.compare(sql, got, want)
	f.compare(sql, f.run(contents), wantContents)
}

func checkRefusals(f fixture) {
	for _, c := range refusals {
		_, err := f.tryPlan(c[0])
		if e, ok := errors.AsType[*syntax.Error](err); !ok || e.Code != "0A000" || e.Hint == "" ||
			!strings.Contains(e.Message, c[1]) {
			f.Errorf("%s: got %v, want a refusal with %q", c[0], err, c[1])
		}
	}
}
