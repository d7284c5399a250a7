package plan

import (
	"reflect"
	"strings"
	"testing"

	"ringside/internal/sql/syntax"
)

func pointOfText(t *testing.T, sql string) (*syntax.Point, *syntax.Scanned) {
	t.Helper()
	var text syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return Analyze(&text).Point, &text
}

func TestAPointNamesItsParts(t *testing.T) {
	const sql = `select o.*, item as i from s.orders o where (o.tenant in ($2::text) and 1 = 1) and -7 = id and true
order by id desc limit $1 offset 0`
	want := &syntax.Point{
		Schema: "s", Table: "orders", Columns: []string{"tenant", "id"}, Order: []string{"id"},
		Values: []syntax.Value{{Param: 2, Cast: 25}, {Literal: 2, Negative: true}},
		Limit:  &syntax.Value{Param: 1}, Offset: &syntax.Value{Literal: 3}, Constants: [][2]syntax.Value{{{Literal: 0}, {Literal: 1}}},
	}
	for _, prefix := range []string{"", "explain /* ) */ (route)"} {
		got, text := pointOfText(t, prefix+sql)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v, want %+v", prefix, got, want)
		}
		if prefix != "" && string(text.Explained()) != sql {
			t.Errorf("explained: %s", text.Explained())
		}
	}
}

func TestOtherStatementsAreNoPoint(t *testing.T) {
	all := []string{
		"select from t where id = 1", "select a + 1 from t where id = 1", "select distinct a from t where id = 1",
		"select a into u from t where id = 1", "with t as (select 1 id) select id from t where id = 1",
		"explain select a from t where id = 1", "delete from t where id = 1",
		"copy (select a from t where id = 1) to stdout",
		"declare c cursor for select a from t where id = 1", "prepare p as select a from t where id = 1",
		"select a as " + strings.Repeat("n", 64) + " from t where id = 1",
		`select U&"a" uescape '!' from t where id = 1`,
	}
	for _, from := range []string{"only t", "t, u", "t x(id, a)", "db.s.t", "t tablesample system (1)", "f()"} {
		all = append(all, "select a from "+from+" where id = 1")
	}
	for _, where := range []string{
		"true", "id > 1", "id = 1 or id = 2", "not id = 1", "id = a", "id = null", "id in (1, 2)", "id not in (1)",
		"id = any ($1)", "id is distinct from 1", "nullif(id, 1)", "id operator(s.=) 1", "id = 1::numeric",
		"id = 1::s.int4", "id = 'a'::varchar(1)", "id = 1::int8::int2", "id = -$1", "id = 1 and false",
		"id = 1 for share", "id = 1 group by a", "id = 1 having true", "id = 1 order by 1",
		"id = 1 order by id using <", "id = 1 limit (select 1)", "id = 1 order by id fetch first 1 row with ties",
		"id = 1 union select 1", "id = 1 window w as ()",
	} {
		all = append(all, "select a from t where "+where)
	}
	for _, sql := range all {
		if p, _ := pointOfText(t, sql); p != nil {
			t.Errorf("%s: %+v", sql, p)
		}
	}
}
