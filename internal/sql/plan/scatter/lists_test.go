package scatter

import (
	"strconv"
	"strings"
	"testing"

	"ringside/internal/sql/syntax"
)

// longList returns a list of n elements. In each, # stands for its number.
func longList(n int, element string) string {
	elements := make([]string, n)
	for i := range elements {
		elements[i] = strings.ReplaceAll(element, "#", strconv.Itoa(i+1))
	}
	return strings.Join(elements, ", ")
}

// longLists have lists of which the planner parses only a part.
func longLists() []string {
	some := func(element string) string { return longList(syntax.LongList+8, element) }
	return []string{
		`select id from orders where id in (` + some("#") + `, null, -3, 77) or id = any (array[` + some("'2#'::int") + `])`,
		`select id from orders where id not in (` + some("#") + `, small + 100, ` + some("2#") + `)`,
		`select id from orders where (tenant, id) in (` + some("(3, #)") + `)`,
		`select o.id, v.* from orders o join (values ` + some("(#, 'a#', -#.5), (1#, null, 0)") + `) v (id) using (id)`,
		`select count(*) from notes n, orders o where o.tenant in (3, ` + some("#") + `)`,
		`select id in (` + some("#") + `), count(*) from orders group by id in (` + some("#") + `)`,
		`select id, count(distinct at) from users, (values ` + some("('2001-01-01'::timestamp)") +
			`, ('now'::timestamp), (localtimestamp)) v (at) group by id`,
		`select id, text'` + some("#") + some("''#''") + some("######") + some("#####") + `', -1, $a$` + some(some("#")) +
			`$a$ from users where id in (` + some("#") + `) and name <> E'\\` + some(some("#")) + `' and region > 1`,
		`with v (id) as (values ` + some("(#)") + `) select u.id from users u join v using (id) join v w on w.id = region`,
	}
}

func TestCopiesOfAWithQueryAreBounded(t *testing.T) {
	r := readRecording(t)
	mentions := func(n int, query string) string {
		return "with w as (" + query + ") select from users, " + longList(n, "w w#")
	}
	_, err := build(r.schema, scan(t, mentions(100, "values "+longList(1000, "(1 + #)"))), r.answer)
	if err == nil || !strings.Contains(err.Error(), "such a size") {
		t.Errorf("got %v", err)
	}
	const length = 10_000
	sql := mentions(10, "select '"+strings.Repeat("x", length)+"'")
	if size := r.plan(t, sql).FilledSize(scan(t, sql)); size < 10*length || size > 11*length {
		t.Errorf("ten copies of %d bytes are filled to %d", length, size)
	}
}
