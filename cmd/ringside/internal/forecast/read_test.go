package forecast

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// countingServer has pg_stat_statements loaded.
func countingServer(t testing.TB) *realpg.Server {
	return rig.OwnPostgres(t, map[string]string{
		"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.max": "10000",
	})
}

func run(t testing.TB, dsn string, statements ...string) {
	t.Helper()
	conn := rig.Connect(t, dsn)
	for _, statement := range statements {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%.200s: %v", statement, err)
		}
	}
	rig.Must(t, conn.Close(t.Context()))
}

func forecastOf(t testing.TB, conn *pgx.Conn) *Report {
	t.Helper()
	sample, err := Read(t.Context(), conn, rig.Limit)
	rig.Must(t, err)
	sample.Seconds = 1 // the upkeep would otherwise depend on the speed of the machine
	return Of(sample, life)
}

// wantObstacle returns the commands of the cure.
func wantObstacle(t *testing.T, dsn string, parts ...string) (commands []string) {
	t.Helper()
	r := forecastOf(t, rig.Connect(t, dsn))
	var text strings.Builder
	rig.Must(t, r.WriteText(&text))
	if r.Verdict != Unknown || !rig.ContainsAll(text.String(), parts...) {
		t.Fatalf("got:\n%s\nwant %q", &text, parts)
	}
	return slices.DeleteFunc(r.Cure, func(line string) bool { return !strings.HasSuffix(line, ";") })
}

func TestAServerWithoutTheLibraryIsToldHowToGetIt(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	create := wantObstacle(t, db.DSN, "does not have pg_stat_statements", "shared_preload_libraries", "managed server")
	run(t, db.SuperuserDSN, create...)
	wantObstacle(t, db.DSN, "is created, but the server has not loaded it", "shared_preload_libraries")
}

func TestEachPrintedCureRemovesItsObstacle(t *testing.T) {
	t.Parallel()
	db := countingServer(t).OwnedDatabase(t, realpg.OwnedOptions{})
	wantObstacle(t, db.DSN, "lacks the extension", "needs no restart")
	run(t, db.SuperuserDSN, `create schema "Odd ""one"`,
		`create extension pg_stat_statements schema "Odd ""one" version '1.8'`)
	run(t, db.SuperuserDSN, wantObstacle(t, db.DSN, "older than the server")...)
	run(t, db.SuperuserDSN, wantObstacle(t, db.DSN, "may not read")...)
	wantObstacle(t, db.DSN, "has only", "Let the application run")

	run(t, db.OtherDSN, strings.Repeat("select 1;", 2*leastCalls))
	run(t, db.SuperuserDSN, wantObstacle(t, db.DSN, "other roles", "pg_read_all_stats")...)
	if r := forecastOf(t, rig.Connect(t, db.DSN)); r.Verdict != NotWorthIt {
		t.Errorf("got %+v", r)
	}
	run(t, db.SuperuserDSN, "alter database "+db.Name+" set pg_stat_statements.track = none")
	wantObstacle(t, db.DSN, "switched off")
}

func TestARoleSeesWhatItHasRunAsItsOtherRoles(t *testing.T) {
	t.Parallel()
	db := countingServer(t).OwnedDatabase(t, realpg.OwnedOptions{})
	run(t, db.SuperuserDSN, "create extension pg_stat_statements", "grant "+db.Other+" to "+db.Owner)
	run(t, db.DSN, "create table flags (name text); grant select on flags to public",
		"set role "+db.Other, strings.Repeat("select * from flags;", 2*leastCalls))
	conn := rig.Connect(t, db.DSN)
	if r := forecastOf(t, conn); r.Verdict != WorthIt || statementWith(t, r, "from flags").Calls != 2*leastCalls {
		t.Errorf("got %+v, %+v", r, r.Estimate)
	}
	var role string
	if rig.Must(t, conn.QueryRow(t.Context(), "select current_user").Scan(&role)); role != db.Owner {
		t.Errorf("the session is left as %s", role)
	}
}

const shopSQL = `create table item (id int primary key, shelf int not null, made timestamptz);
insert into item select n, n % 20 from generate_series(1, 400) n;
create schema books;
create table books.sale (item int references item, day int) partition by range (day);
create table books.sale_1 partition of books.sale default;
create view stock as select shelf, count(*) from item group by 1;
create function sell(int) returns void language plpgsql as 'begin insert into books.sale values ($1, 1); end';
analyze item`

// statementLog notes what a connection sends.
type statementLog struct{ sent []string }

func (l *statementLog) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	l.sent = append(l.sent, q.SQL)
	return ctx
}

func (*statementLog) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestAnOrdinaryRoleGetsAForecastInOneReadOnlyTransaction(t *testing.T) {
	t.Parallel()
	server := countingServer(t)
	db, neighbour := server.OwnedDatabase(t, realpg.OwnedOptions{}), server.OwnedDatabase(t, realpg.OwnedOptions{})
	run(t, db.SuperuserDSN, "create extension pg_stat_statements",
		"alter database "+db.Name+" set pg_stat_statements.track = 'all'")
	run(t, neighbour.SuperuserDSN, strings.Repeat("select 1;", 10*leastCalls))
	run(t, db.DSN, shopSQL, strings.Repeat("select * from item where shelf = 3;", 4000),
		strings.Repeat("select * from stock; select sell(1); update item set made = null where id = 1;", 50),
		"select extract(year from made) from item where made > timestamptz '2020-01-01' - interval '1 day'",
		"set search_path = books", "select count(*) from sale")

	// A migration must not hold the forecast up.
	_, err := rig.Connect(t, db.DSN).Exec(t.Context(), "begin; lock item, books.sale, stock")
	rig.Must(t, err)
	config, err := pgx.ParseConfig(db.DSN)
	rig.Must(t, err)
	log := &statementLog{}
	config.Tracer = log
	conn, err := pgx.ConnectConfig(t.Context(), config)
	rig.Must(t, err)
	defer func() { rig.Must(t, conn.Close(t.Context())) }()
	r := forecastOf(t, conn)

	isQuery := func(sql string) bool { return strings.HasPrefix(sql, "select ") }
	last := len(log.sent) - 1
	onlyQueries := each.Count(log.sent, isQuery) == len(log.sent)-2
	if log.sent[0] != "begin read only" || log.sent[last] != "rollback" || !onlyQueries {
		t.Errorf("it has sent %.40q", log.sent)
	}
	if r.Verdict != WorthIt {
		t.Fatalf("got %+v, %+v", r, r.Estimate)
	}
	for part, qualifies := range map[string]bool{
		"where shelf": true, "from stock": true, "extract": true, "from sale": true,
		"sell": false, "update item": false,
	} {
		if st := statementWith(t, r, part); st.Qualifies != qualifies {
			t.Errorf("got %+v", st)
		}
	}
	const want = "[{public.item 4051 51 [shelf] false} {books.sale 1 50 [] true}]"
	if got := fmt.Sprint(r.Tables); got != want {
		t.Errorf("the tables are %s, want %s", got, want)
	}
	if again := forecastOf(t, conn); again.Calls > r.Calls+2 { // its BEGIN and ROLLBACK
		t.Errorf("a forecast counts an earlier one: %d calls, and then %d", r.Calls, again.Calls)
	}

	run(t, db.SuperuserDSN, "alter role "+db.Owner+" set default_transaction_isolation = 'repeatable read'")
	if strict := forecastOf(t, conn); statementWith(t, strict, "where shelf").Hits.High != 0 {
		t.Errorf("at REPEATABLE READ: %+v", strict.Estimate)
	}
}

// Guards that no "worth it" rests on lists of values, or on reads that can never hit.
func TestListsAndLevelsDoNotFoolTheForecast(t *testing.T) {
	t.Parallel()
	server := countingServer(t)
	const countPosts = "select author, count(*) from post where author %s group by 1;"
	single := func(n int) string { return fmt.Sprintf(countPosts, fmt.Sprint("= ", n%1000)) }
	for name, c := range map[string]struct {
		first   string
		read    func(n int) string
		verdict Verdict
		reason  string
	}{
		"one value": {"", single, WorthIt, ""},
		"lists": {"", func(n int) string {
			return fmt.Sprintf(countPosts, fmt.Sprintf("in (%d%s)", n%1000, strings.Repeat(", 7", 8+n%3)))
		}, WorthATry, "several values"},
		"transactions at repeatable read": {"", func(n int) string {
			return "begin isolation level repeatable read;" + single(n) + "commit;"
		}, NotWorthIt, "it runs above READ COMMITTED"},
		"a session at repeatable read": {
			"set session characteristics as transaction isolation level repeatable read;",
			single, NotWorthIt, "it runs above READ COMMITTED",
		},
	} {
		db := server.OwnedDatabase(t, realpg.OwnedOptions{})
		run(t, db.SuperuserDSN, "create extension pg_stat_statements")
		run(t, db.DSN, "create table post as select n as id, n % 1000 as author from generate_series(1, 2000) n",
			"create index on post (author); analyze post")
		var load strings.Builder
		for n := range 4000 {
			load.WriteString(c.read(n))
		}
		for range 4 { // so that most of the database's sessions are the application's
			run(t, db.DSN, c.first)
		}
		run(t, db.DSN, c.first, load.String())
		r := forecastOf(t, rig.Connect(t, db.DSN))
		st := statementWith(t, r, "from post")
		if r.Verdict != c.verdict || !strings.Contains(st.Reason, c.reason) || (st.Hits.Low == 0) != (c.reason != "") {
			t.Errorf("%s: %s (%s), %+v", name, r.Verdict, r.Saving, st)
		}
	}
}

// BenchmarkForecastOf5000Statements reads and judges joins on 500 tables. It fails above 10 s.
func BenchmarkForecastOf5000Statements(b *testing.B) {
	const tables, statements, boundSeconds = 500, 5000, 10
	db := countingServer(b).OwnedDatabase(b, realpg.OwnedOptions{})
	run(b, db.SuperuserDSN, "create extension pg_stat_statements")
	var columns, selected, script []string
	for i := range 20 {
		columns = append(columns, fmt.Sprintf("column_%d int", i))
		selected = append(selected, fmt.Sprintf("a.column_%d", i))
	}
	for i := range tables {
		create := fmt.Sprintf("create table t%d (id int primary key, %s)", i, strings.Join(columns, ", "))
		script = append(script, create)
	}
	for i := range statements {
		text := fmt.Sprintf("select %s from t%d a join t%d b on b.id = a.column_0 where a.column_%d = 1 limit 9",
			strings.Join(selected, ", "), i%tables, (i+1)%tables, i/tables)
		if i < tables {
			text = fmt.Sprintf("update t%d set column_1 = 2 where id = 1", i)
		}
		script = append(script, text)
	}
	run(b, db.DSN, script...)
	conn := rig.Connect(b, db.DSN)
	for b.Loop() {
		if r := forecastOf(b, conn); len(r.Statements) < statements {
			b.Fatalf("it has judged %d statements", len(r.Statements))
		}
	}
	if took := b.Elapsed().Seconds() / float64(b.N); took > boundSeconds {
		b.Errorf("a forecast takes %.1f s", took)
	}
}
