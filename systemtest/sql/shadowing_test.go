package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// shadowingSchema has the schema app, which is first in the search path of the role app.
const shadowingSchema = `;
insert into labels values (null, 'red');
insert into unlisted values (1);
create function count_unlisted() returns int8 language plpgsql as $$ begin return (select count(*) from unlisted); end $$;
create schema app`

// Guards P3 and P10: a session's plan from before a shadowing object gives no other client an answer.
func TestNoPlanOutlivesTheMeaningOfItsNames(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 2} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			t.Parallel()
			p := resultsPlan(2, shards).withSettingsOfInit()
			p.schema += shadowingSchema
			c := startServers(t, p, 2)
			a, b := c.Add(), c.Add()
			a.MustStart()
			b.MustStart()
			c.AwaitMembers()
			anOldPlanStoresNoResult(t, a, b)
			functionsFollowTheirNames(t, a, b)
			if shards == 1 {
				aNewStatementGetsNoOldPlan(t, connect(t, c.direct(0, "app")), b)
			}
		})
	}
}

func anOldPlanStoresNoResult(t *testing.T, a, b *rig.Sidecar) {
	migrator := connect(t, dsn(a.Postgres, "app", "app"))
	for _, step := range []struct{ query, before, ddl, after string }{
		{
			"select max(upper(label::varchar)) from public.labels where $1", "RED",
			"create function public.upper(varchar) returns text language sql immutable as $$ select 'own' $$", "own",
		},
		{
			"select count(*) from labels where $1", "1",
			"create view app.labels as select * from public.labels where false", "0",
		},
	} {
		// The second client's transaction keeps a session with the old plan out of the pool.
		old, holder := newResultReader(t, b, "app"), newResultReader(t, b, "app")
		holder.exec("begin")
		holder.exec("select 1 from unlisted")
		holder.want(step.before, step.query, true)
		old.hit(step.before, step.query, true)
		migrator.exec(step.ddl)
		old.hit("1", "select count(*) from public.labels") // b has read the catalogs
		holder.want(step.after, step.query, true)
		holder.exec("commit")
		old.want(step.after, step.query, true)
		for _, s := range []*rig.Sidecar{a, b} {
			newResultReader(t, s, "app").want(step.after, step.query, true)
		}
	}
}

// inSeveralSessions runs a statement by new clients at once, each in a transaction.
func inSeveralSessions(t *testing.T, s *rig.Sidecar, rows, sql string, args ...any) {
	t.Helper()
	for range 4 {
		holder := connect(t, dsn(s.Postgres, "app", "app"))
		holder.exec("begin")
		defer holder.exec("commit")
		holder.want(rows, sql, args...)
	}
}

func functionsFollowTheirNames(t *testing.T, a, b *rig.Sidecar) {
	const call = "select count_unlisted()"
	inSeveralSessions(t, b, "1", call)
	connect(t, dsn(a.Postgres, "app", "app")).exec("create table app.unlisted (n int)")
	newResultReader(t, b, "app").hit("1", "select count(*) from public.labels") // b has read the catalogs
	inSeveralSessions(t, b, "0", call)
}

// On one shard that needs no reading of the catalogs, so it holds at once for direct DDL too.
func aNewStatementGetsNoOldPlan(t *testing.T, direct *client, s *rig.Sidecar) {
	const query = "select count(*) from moved where $1"
	direct.exec("create table public.moved as select 1")
	inSeveralSessions(t, s, "1", query, true)
	direct.exec("create table app.moved ()")
	newcomer := connect(t, dsn(s.Postgres, "app", "app"))
	for range 3 {
		newcomer.want("0", query, true)
		holder := connect(t, dsn(s.Postgres, "app", "app")) // it takes the session that the newcomer has used
		holder.exec("begin")
		holder.exec("select count(*) from public.moved")
	}
}
