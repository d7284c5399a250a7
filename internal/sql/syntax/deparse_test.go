package syntax

import (
	"testing"

	"github.com/sqlc-dev/oliphant/ast"
)

func parsed(t *testing.T, text string) *ast.Node {
	t.Helper()
	statement, err := Parse(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return statement
}

func TestDeparseKeepsTheMeaning(t *testing.T) {
	for _, text := range []string{
		`select (a or b) is null, (a = b) in (true), (not a) = any (c), (a and b) is not distinct from (c or d)`,
		`select (a in (select 1))::int, (a at time zone 'utc')::date, (a + b) at time zone c, (a collate "C")::name`,
		`select a between (b and c) and d, (a or b) between c and d, (a < b) like c, -(-a), (-1)::text, 2 ^ (3 ^ 4)`,
		`select (case when a then b end)[1], (select a)[1], (coalesce(a, b)).c, (a[1])[2], $1[2], (a).b`,
		`select 't'::boolean, 'ab'::char, char 'ab', point '(1,2)', interval '1' day, 'a\b', e'\n', b'01', 1.50`,
		`select 'in_parentheses' || "in_parentheses_", a similar to b escape c, a not ilike b escape '!'`,
		`select extract(year from a + b), substring(a || b from 1 for 2), trim(both from a), position(a || b in c)`,
		`select (a, b) overlaps (c, d), count(*) filter (where a or b) over (partition by a + 1 rows 1 + 1 preceding)`,
		`select distinct on (a + 1) b from t group by rollup (a + 1, (b, c)) order by a + 1 desc limit 1 + 1 offset $1`,
		`select a from t order by a fetch first (1 + 1) rows with ties`,
		`(select 1 order by 1 limit 1) union all (select 2 except select 3) limit all`,
		`update t set (a, b) = (select 1 + 1, 2), c[1 + 1] = default where not (a and b) returning *`,
		`insert into t (a) values (1 + 1), (default) on conflict (a, (b + 1)) where a > 0 do update set a = excluded.a + 1`,
	} {
		statement := parsed(t, text)
		written, err := Deparse(statement)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if !Equal(parsed(t, written), parsed(t, text)) || !Equal(statement, parsed(t, text)) {
			t.Errorf("%s became %s", text, written)
		}
	}
}

func TestDeparseRefusesWhatItWouldChange(t *testing.T) {
	// The library writes the name of a window without quotes.
	if text, err := Deparse(parsed(t, `select 1 window "W" as ()`)); err == nil {
		t.Errorf("got %s", text)
	}
}

func TestEqualIgnoresOnlyPositions(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want bool
	}{
		{`select a+1 in (1,2)`, `select  (a + 1) in ( 1, 2 )`, true},
		{`select cast(a as int)`, `select a::integer`, true},
		{`select a + 1`, `select a + 2`, false},
		{`select a + 0`, `select a + 1`, false},
		{`select a or b is null`, `select (a or b) is null`, false},
		{`select a and b`, `select a or b`, false},
		{`select count(a)`, `select count(distinct a)`, false},
		{`select 1 order by a`, `select 1 order by a desc`, false},
	} {
		if got := Equal(parsed(t, c.a), parsed(t, c.b)); got != c.want {
			t.Errorf("%s and %s: %v", c.a, c.b, got)
		}
	}
}
