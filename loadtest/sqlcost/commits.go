package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	commitRows = 20_000
	// hitsPerCommit is enough for ringside neither to pause a table nor to turn the table's own token off.
	hitsPerCommit = 5
	// keyingLimit bounds the time until ringside has keyed a table.
	keyingLimit = 2 * time.Minute
	// shortTurns is how many rounds stand for one of --rounds, where a turn takes a fraction of a second.
	shortTurns = 5
)

// commitSchema has an index for each column that is read by. Autovacuum would count for whichever turn it met.
const commitSchema = `
create table %[1]s (id int primary key, tenant bigint, name text, ref uuid, n int) with (autovacuum_enabled = off);
insert into %[1]s select i, i / 10, 'name ' || i, md5(i::text)::uuid, 0 from generate_series(1, %[2]d) i;
create index on %[1]s (tenant);
create index on %[1]s (name);
create index on %[1]s (ref);`

// commitColumns are those that a commitTable may have keyed, each with the format of a value.
var commitColumns = []struct{ name, value string }{
	{"id", "%d"}, {"tenant", "%d"}, {"name", "'name %d'"}, {"ref", "'%032d'"},
}

// A commitTable is a cached table whose updates are measured. No command keys a table, so it sends the reads that make
// ringside do so.
type commitTable struct {
	keyed        int // so many of commitColumns
	port, direct *client
	meter        serverMeter
}

// commitKind is a transaction of one UPDATE.
type commitKind struct {
	name          string
	direct        bool
	rows, perTurn int
	target        float64
}

// commits compares what the database spends on updates of keyed tables and of an unkeyed one. With --baseline, the
// unkeyed table is that program's.
func (r results) commits(ctx context.Context) (figures []gauge.Figure, _ error) {
	tables, peer, err := r.startCommitTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, kind := range []commitKind{
		{"one row, SQL port", false, 1, 100, 1.3}, {"one row, direct", true, 1, 100, 1.3},
		{"20,000 rows, SQL port", false, commitRows, 1, 1.5}, {"20,000 rows, direct", true, commitRows, 1, 1.5},
	} {
		got, err := bench.Interleave(bench.Rounds{Count: shortTurns * r.o.Rounds, WarmUp: 2, Rotate: true}, len(tables),
			func(i int) (serverTime, error) { return tables[i].turn(ctx, kind) })
		if err != nil {
			return nil, err
		}
		for i := 1; i < len(tables); i++ {
			what, limit := fmt.Sprintf("%s, %d columns", kind.name, tables[i].keyed), gauge.Limit{Most: kind.target}
			figures = append(figures,
				compareSessions(what+": session", limit, got[i], got[0]),
				compareWhole(what+": server", limit, got[i], got[0]))
		}
	}
	return bench.Against(peer, figures...), nil
}

// startCommitTables returns the tables once they are keyed. The first is the unkeyed one, which peer describes.
func (r results) startCommitTables(ctx context.Context) (tables []*commitTable, peer string, _ error) {
	tables = []*commitTable{{keyed: 0}, {keyed: 2}, {keyed: 4}}
	var schema strings.Builder
	for _, t := range tables {
		fmt.Fprintf(&schema, commitSchema, t.name(), commitRows)
	}
	builds, err := r.startBuilds(ctx, tablesOf(schema.String()))
	if err != nil {
		return nil, "", err
	}
	unkeyed := builds[len(builds)-1]
	for i, s := range []sidecar{unkeyed, builds[0], builds[0]} {
		if err := tables[i].connect(ctx, r.runner, s); err != nil {
			return nil, "", err
		}
	}
	_, err = bench.Together(len(tables), func(i int) error { return tables[i].awaitKeying(ctx) })
	peer = "a cached table without keyed columns"
	if r.o.Baseline != "" {
		peer += ", behind " + r.o.Baseline
	}
	return tables, peer, err
}

func (t *commitTable) name() string { return fmt.Sprint("public.keyed", t.keyed) }

func (t *commitTable) connect(ctx context.Context, r *bench.Runner, s sidecar) (err error) {
	if t.port, err = newClient(ctx, r, s.DSN(), 1); err != nil {
		return err
	}
	if t.direct, err = newClient(ctx, r, s.cluster.Catalog(), 2); err != nil {
		return err
	}
	t.meter, err = newServerMeter(ctx, r, s.cluster.Shards[0].Server)
	return err
}

func (t *commitTable) awaitKeying(ctx context.Context) error {
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		t.update(ctx, t.port, 1)
		if err := t.read(ctx, 1); err != nil {
			return err
		}
		err := t.checkKeying(ctx)
		if err == nil || time.Since(begun) > keyingLimit {
			return err
		}
	}
}

// checkKeying fails unless reads by any column are cached, and exactly the keyed columns narrow them.
func (t *commitTable) checkKeying(ctx context.Context) error {
	want := map[string]string{t.selectUnconfined(): "its result is cached"}
	for i, column := range commitColumns {
		want[t.selectBy(i, 1)] = "its result is cached"
		if i < t.keyed {
			want[t.selectBy(i, 1)] += ", by " + t.name() + "." + column.name
		}
	}
	for sql, ending := range want {
		answer, err := t.port.conn.PgConn().Exec(ctx, "explain (route) "+sql).ReadAll()
		if err != nil {
			return err
		}
		route := slices.Concat(answer[0].Rows...)
		if !slices.ContainsFunc(route, func(text []byte) bool { return strings.HasSuffix(string(text), ending) }) {
			return fmt.Errorf("the route of %q is %s, which lacks %q", sql, route, ending)
		}
	}
	return nil
}

func (t *commitTable) selectUnconfined() string { return "select max(id) from " + t.name() }

func (t *commitTable) selectBy(column, value int) string {
	c := commitColumns[column]
	return fmt.Sprintf("select n from %s where %s = "+c.value, t.name(), c.name, value)
}

// read sends the reads that keep the table as it should be through so many commits.
func (t *commitTable) read(ctx context.Context, commits int) error {
	const values = 20
	for column := range t.keyed {
		for i := range 2 * values { // a shape that never hits would no longer be looked up
			t.port.ask(ctx, t.selectBy(column, i%values), pgx.QueryExecModeSimpleProtocol)
		}
	}
	return t.port.repeat(1+hitsPerCommit*commits, func() { t.port.ask(ctx, t.selectUnconfined()) })
}

func (t *commitTable) update(ctx context.Context, c *client, rows int) {
	if rows == 1 {
		c.ask(ctx, "update "+t.name()+" set n = n + 1 where id = $1", c.draw(commitRows))
	} else {
		c.ask(ctx, "update "+t.name()+" set n = n + 1")
	}
}

// turn returns the cost of each updated row.
func (t *commitTable) turn(ctx context.Context, kind commitKind) (serverTime, error) {
	writer := t.port
	if kind.direct {
		writer = t.direct
	}
	if kind.rows > 1 { // or the table would grow from turn to turn
		t.direct.ask(ctx, "vacuum "+t.name())
	}
	cost, err := t.meter.during(ctx, func() error {
		return writer.repeat(kind.perTurn, func() { t.update(ctx, writer, kind.rows) })
	})
	if err == nil {
		err = t.read(ctx, kind.perTurn)
	}
	if err == nil {
		err = t.checkKeying(ctx)
	}
	return cost.per(kind.perTurn * kind.rows), err
}
