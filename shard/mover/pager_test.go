package mover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/ring"
)

// Pages are small, hold each row once, and together also what only another shard has: of vnodes without rows here, and beyond the first and the last keys.
func TestPagesHoldAllRowsOnce(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 0, wideTable)
	r.exec("s1", wideRows)
	for name := range r.dsn {
		r.exec(name, `select ringside.attach('wide', 'tenant')`)
	}
	r.exec("s2", `set ringside.mover = on; insert into wide (tenant, at, k) select tenant, at, k from (values ('big', timestamptz '-infinity', 0::numeric), ('big', 'infinity', 0),
	('elsewhere', now(), 1), ('odd', '-infinity', 'NaN')) x(tenant, at, k); insert into wide (tenant, at, k) select 'n' || n, now(), n from generate_series(1, 300) n`)
	every := make([]uint16, ring.Vnodes)
	for v := range every {
		every[v] = uint16(v)
	}
	s := &side{shard: "s1", conn: r.sql["s1"]}
	tables, err := describe(t.Context(), s.conn)
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(tables, func(x table) bool { return x.Name == "public.wide" })
	third := slices.DeleteFunc(slices.Clone(every), func(v uint16) bool { return v%3 != 0 }) // lists of vnodes, not ranges
	for _, c := range []struct {
		name   string
		vnodes []uint16
		size   int
	}{{"all", every, 250}, {"all, in smaller pages", every, 60}, {"a third", third, 40}, {"one", []uint16{vnodeOf("big")}, 100}} {
		want := map[string]string{}
		for name := range r.dsn {
			want[name] = r.text(name, fmt.Sprintf(`select count(*)::text from wide where ringside_vnode = any(%s)`, numbers(c.vnodes)))
		}
		sums, pages := map[string]int{}, 0
		slices.Reverse(c.vnodes) // in whatever order the part has them
		for p := newPager(cursor{}, tables[at:at+1], &scope{vnodes: c.vnodes}); ; {
			p.size = c.size
			next, ok, err := p.plan(t.Context(), s)
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				break
			}
			pages++
			for name := range r.dsn {
				var n int
				if err := r.sql[name].QueryRow(t.Context(), `select count(*) from wide where `+next.where).Scan(&n); err != nil {
					t.Fatalf("%v: %s", err, next.where)
				}
				if sums[name] += n; name == "s1" && n > c.size {
					t.Errorf("%s: a page of %d rows", c.name, n)
				}
			}
			p.taken(next, time.Second, time.Second)
		}
		for name, n := range sums {
			if fmt.Sprint(n) != want[name] {
				t.Errorf("%s: %d pages hold %d rows on %s, want %s", c.name, pages, n, name, want[name])
			}
		}
		if n := sums["s1"]; pages < n/c.size {
			t.Errorf("%s: %d pages for %d rows", c.name, pages, n)
		}
	}
}

// How large a page is follows how long the one before took.
// To delete a page the server looks at the owner of each row's vnode. Left to choose between that and the list of the part's vnodes, which it took for short, it once went through
// all rows for each of them: 24 s for 4,559 rows.
func TestRowsAreNotJoinedWithTheirOwners(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 0, wideTable)
	r.exec("s1", wideRows)
	r.exec("s1", `select ringside.attach('wide', 'tenant')`)
	r.exec("s1", `update ringside.owner set move_id = 1 where vnode % 3 = 0`)
	var some []uint16
	for v := 0; v < ring.Vnodes; v += 3 {
		some = append(some, uint16(v))
	}
	tables, err := describe(t.Context(), r.sql["s1"])
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(tables, func(x table) bool { return x.Name == "public.wide" })
	rows, err := r.sql["s1"].Query(t.Context(), `explain delete from wide where `+tables[at].within(some)+` and `+(&scope{vnodes: some}).mine(&tables[at], 1))
	if err != nil {
		t.Fatal(err)
	}
	plan, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(plan) < 2 {
		t.Fatal(plan, err)
	}
	for _, line := range plan {
		if strings.Contains(line, "Join") || strings.Contains(line, "Loop") {
			t.Errorf("%.200s", line)
		}
	}
}

func TestPagesTakeAsLongAsTheyMay(t *testing.T) {
	const want = 100 * time.Millisecond
	for _, c := range []struct {
		size int
		took time.Duration
		next int
	}{
		{1000, want, 1000}, {1000, want / 2, 2000}, {1000, want / 50, 2000}, {1000, 2 * want, 500}, {1000, time.Minute, 500}, {150, time.Minute, minPage}, {40_000, want / 2, maxPage}, {1000, 0, 2000},
	} {
		p := pager{size: c.size, most: maxPage}
		if p.taken(page{}, c.took, want); p.size != c.next {
			t.Errorf("%d rows took %v: %d next, want %d", c.size, c.took, p.size, c.next)
		}
	}
}

// However short pages are to be, they do not shrink to their fixed cost, unless their rows are so large that they must.
func TestPagesStayWorthwhile(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		size, most int
		took       time.Duration
		next       int
	}{
		{minPage, maxPage, 10 * ms, worthwhilePage},
		{worthwhilePage, maxPage, 30 * ms, worthwhilePage},
		{worthwhilePage, maxPage, time.Second, worthwhilePage / 2},
		{25, 25, ms, 25},
	} {
		p := pager{size: c.size, most: c.most, longest: 100 * ms}
		if p.taken(page{}, c.took, 3*ms); p.size != c.next {
			t.Errorf("%d rows took %v: %d next, want %d", c.size, c.took, p.size, c.next)
		}
	}
}
