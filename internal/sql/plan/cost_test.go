package plan

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/syntax"
)

// longStatement has a list in the place of %s. In its element, # stands for the element's number.
type longStatement struct{ name, format, element, separator string }

var longStatements = []longStatement{
	{"in", "select * from users where id in (%s)", "#", ","},
	{"rows in", "select * from orders where (tenant, id) in (%s)", "(#,#)", ","},
	{"array", "select count(*) from users where name = any (array[%s])", "'#'::int8", ", "},
	{"join", "select u.* from users u join (values %s) v (id, n) on v.id = u.boss", "(#, -#), (#, null)", ", "},
	{"update", "update users set name = n from (values %s) v (id, n) where users.id = v.id", "(#, #)", ", "},
	{"insert", "insert into orders values %s", "(#,#,null)", ","},
	// No list of these is parsed in part.
	{"calls in", "select * from users where id in (%s)", "abs(#)", ","},
	{"calls join", "select u.* from users u join (values %s) v (id) on v.id = u.boss", "(abs(#))", ","},
	{"calls insert", "insert into orders values %s", "(#,#,abs(1))", ","},
	{"clock join", "select u.* from users u join (values %s) v (id) on v.id = u.boss", "(#,now())", ","},
	{"parameters", "select * from users where id in (%s)", "$#", ","},
	{"or", "select * from users where %s", "id=#", " or "},
	{"and", "select * from users, notes where %s", "boss<>#", " and "},
	{"with", "with w as (values %s) select from users, w a, w b, w c", "(abs(#))", ","},
	{"string", "select * from users where name = '%s' or boss = 1", "abcdefghijklmnopqrstuvwxyz", ""},
	{"comment", "select * from users /* %s */ where boss = 1", "abcdefghijklmnopqrstuvwxyz", ""},
	{"sums", "select from users where boss in (%s)", "+#+1", ","},
	{"columns", "select array[%s] from users order by 1", "(id)", ","},
}

func (l longStatement) inserts() bool { return strings.HasPrefix(l.format, "insert") }

func (l longStatement) text(n int) []byte {
	elements := make([]string, n)
	for i := range elements {
		elements[i] = strings.ReplaceAll(l.element, "#", strconv.Itoa(i+1))
	}
	return fmt.Appendf(nil, l.format, strings.Join(elements, l.separator))
}

func scanText(t testing.TB, sql []byte) *syntax.Scanned {
	var text syntax.Scanned
	if _, err := new(syntax.Scanner).Next(sql, &text); err != nil {
		t.Fatal(err)
	}
	return &text
}

// route does for a statement what TreeCost is for.
func route(t testing.TB, schema *bind.Schema, text *syntax.Scanned) {
	s := Analyze(text)
	if err := s.Route(schema, publicSession, text, nil, new(Route)); err != nil || s.Unparsed {
		t.Fatal(err, s.Unparsed)
	}
	if s.Inserts() {
		owner := func(k bind.Key) string { return []string{"s1", "s2"}[k.Vnode%2] }
		in := insert.Input{Text: text.Text, Schema: schema, Session: *publicSession, Owner: owner}
		if _, err := insert.New(in); err != nil {
			t.Fatal(err)
		}
	}
}

func planScatter(t testing.TB, schema *bind.Schema, text *syntax.Scanned) {
	if _, _, err := scatter.Build(scatter.Request{Text: text, Schema: schema, Path: publicSession.SearchPath}); err != nil {
		t.Fatal(err)
	}
}

// measure returns the bytes that work allocates, and the most of them that a collection finds in use.
func measure(work func()) (allocated, peak int) {
	defer debug.SetGCPercent(debug.SetGCPercent(10))
	live := func() int {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	resting := live()
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for ticks := time.Tick(200 * time.Microsecond); ; {
		select {
		case <-ticks:
			peak = max(peak, live()-resting)
		case <-done:
			runtime.ReadMemStats(&after)
			return int(after.TotalAlloc - before.TotalAlloc), max(peak, live()-resting)
		}
	}
}

// Promise P11: a memory budget that is charged these estimates keeps a statement from ending the process.
func TestLongStatementsCostNoMoreThanEstimated(t *testing.T) {
	rig.Slow(t)
	schema := shopSchema()
	check := func(l longStatement, step string, cost func(*syntax.Scanned) int, work func(*syntax.Scanned)) {
		const times = 4
		n := rig.Size(500, 10_000)
		short, long := scanText(t, l.text(n)), scanText(t, l.text(times*n))
		work(scanText(t, l.text(1))) // the libraries set themselves up once
		less, _ := measure(func() { work(short) })
		more, peak := measure(func() { work(long) })
		t.Logf("%s, %s: %d bytes allocated, %d at once, %d estimated", l.name, step, more, peak, cost(long))
		if peak > cost(long) || more > 2*times*less {
			t.Errorf("%s, %s: %d bytes for %d elements, and %d for %d times as many; %d at once, and %d estimated",
				l.name, step, less, n, more, times, peak, cost(long))
		}
	}
	for _, l := range longStatements {
		check(l, "route", (*syntax.Scanned).TreeCost, func(text *syntax.Scanned) { route(t, schema, text) })
		if !l.inserts() {
			check(l, "scatter", scatter.Cost, func(text *syntax.Scanned) { planScatter(t, schema, text) })
		}
	}
}

// Invariant S1, for the elements of a list that are not parsed.
func TestALongListHasTheKeysOfAShortOne(t *testing.T) {
	schema := shopSchema()
	for _, l := range []longStatement{
		{"", "select * from users where id in (%s)", "#, -1#, null, '2#', 3#.0, '4#'::int", ", "},
		{"", "select * from users where id = any (array[%s]::int8[])", "#, - 1#", ","},
		{"", "select * from labels where name in (%s)", "'a#', E'b#', '#cd'::varchar(2), 'e#'", ","},
		{"", "select * from labels where name = any (array[%s]::varchar(2)[])", "'#a'", ","},
		{"", "select * from orders where (id, tenant) in (%s)", "(1, #), (null, 1#), (2, null)", ","},
		{"", "select * from users where id in (%s)", "#, 1# /* , 0 */, $1", ","},
		{"", "select * from users where id in (%s)", "#, 1 + #", ","},
		{"", "select * from labels where color <> '" + strings.Repeat("x", 2000) + "' and name in (%s)", "'#'", ","},
		{"", "select * from labels where name in (%s, '" + strings.Repeat("x", 2000) + "'::text, 'y')", "'#'", ","},
		{"", "select * from users where id in (%s, boss)", "#", ","},
		{"", "select * from users where id in (%s) and id in (1, 2)", "#", ","},
		{"", "select * from users u join (values %s) v (n, id) using (id)", "('a', #), (now(), -#)", ","},
		{"", "insert into orders values %s", "(1, #, default), (null, 1#, array[#, 2])", ","},
		{"", "insert into orders values %s, (1, default, 1)", "(1, #, 2)", ","},
		{"", "insert into orders values %s, (1, 1, (select boss from users where id = 999))", "(1, #, 2)", ","},
	} {
		// A comment before each element keeps the list from being found.
		whole := l
		whole.element = "/**/" + l.element
		got := routeText(t, schema, string(l.text(syntax.LongList+8)), "777")
		want := routeText(t, schema, string(whole.text(syntax.LongList+8)), "777")
		if destination(got) != destination(want) {
			t.Errorf("%+v:\n got %s\nwant %s", l, destination(got), destination(want))
		}
	}
}

func BenchmarkLongStatements(b *testing.B) {
	schema := shopSchema()
	for _, l := range longStatements {
		for _, n := range []int{10_000, 100_000} {
			sql := l.text(n)
			b.Run(fmt.Sprint(l.name, "/route/", n), func(b *testing.B) {
				for b.Loop() {
					route(b, schema, scanText(b, sql))
				}
			})
			if l.inserts() {
				continue
			}
			b.Run(fmt.Sprint(l.name, "/scatter/", n), func(b *testing.B) {
				for text := scanText(b, sql); b.Loop(); {
					planScatter(b, schema, text)
				}
			})
		}
	}
}
