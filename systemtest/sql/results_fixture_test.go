package sql

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// resultsSchema has home tables besides the rig's. labels has no key, as the join tables of Rails have none.
const resultsSchema = `
create type mood as enum ('sad', 'fine');
create table labels (note bigint references notes on delete cascade, label text);
create table assorted (id int primary key, m mood, doc jsonb, list int[], f float8, at timestamptz, span interval,
	raw bytea, net inet, cash money, words tsvector, during int4range, said text);
insert into assorted values (1, 'fine', '{"a": [1, null]}', '{1,2}', 0.1, '2024-02-29 10:00+01', '1 mon 2:03', '\x00ff',
	'10.0.0.0/8', 12.5, 'a b', '[1,5)', 'now');
create table parted (id int, a text) partition by range (id);
create table parted_low partition of parted for values from (0) to (100);
create table audit (what text);
create table unlisted (n int);
create table spare (n int);
create view labelled as select n.id, n.body, l.label from notes n join labels l on l.note = n.id;
create schema elsewhere;
create table elsewhere.labels (note bigint, label text)`

const resultsTables = "cached_tables: [users, orders, notes, labels, assorted, parted, audit, spare, elsewhere.labels]"

// resultsPlan has `invalidation: off`, so only the sidecars' own invalidation keeps its results fresh.
func resultsPlan(sidecars, shards int) plan {
	return plan{
		sidecars: sidecars, shards: shards, schema: resultsSchema, endpoint: []string{resultsTables},
		config: "invalidation: off\nverify_rate: 0",
	}
}

func resultHits(s *rig.Sidecar) float64 { return s.Metric("ringside_sql_result_hits_total") }

// A resultReader is a client that can tell whether its sidecar has answered from a cached result. No other client of
// that sidecar may get hits meanwhile.
type resultReader struct {
	*client
	sidecar *rig.Sidecar
}

func newResultReader(t testing.TB, s *rig.Sidecar, user string) resultReader {
	t.Helper()
	return resultReader{connect(t, dsn(s.Postgres, user, "app")), s}
}

// hit repeats a statement until the cache answers it. Every answer must have these rows, the first one too.
func (r resultReader) hit(rows, sql string, args ...any) {
	r.t.Helper()
	rig.Eventually(r.t, func() error {
		before := resultHits(r.sidecar)
		if r.want(rows, sql, args...); resultHits(r.sidecar) == before {
			route, _ := r.try("explain (route) "+sql, args...)
			return fmt.Errorf("not from the cache: %s\n%s", sql, route)
		}
		return nil
	})
}

// awaitRoute waits until the answer of EXPLAIN (ROUTE) contains text, and returns that answer. One look is not enough,
// even right after a hit: while a refresh of the system catalogs is late, the answer gives that as its reason.
func (r resultReader) awaitRoute(text, sql string, args ...any) (route string) {
	r.t.Helper()
	rig.Eventually(r.t, func() error {
		route = r.exec("explain (route) "+sql, args...)
		return containsAll("the route of "+sql, route, text)
	})
	return route
}

// neverHit runs a statement three times, and fails if the cache answers it. It returns the last rows.
func (r resultReader) neverHit(sql string, args ...any) (rows string) {
	r.t.Helper()
	before := resultHits(r.sidecar)
	for range 3 {
		rows = r.exec(sql, args...)
	}
	if resultHits(r.sidecar) != before {
		r.t.Errorf("from the cache: %s", sql)
	}
	return rows
}

// hit is same, repeated until a cached result has answered.
func (w twins) hit(messages ...pgproto3.FrontendMessage) {
	w.t.Helper()
	rig.Eventually(w.t, func() error {
		before := resultHits(w.sidecar)
		if answer := w.same(messages...); resultHits(w.sidecar) == before {
			return fmt.Errorf("not from the cache: %s\n%s", messagesText(messages), answer)
		}
		return nil
	})
}
