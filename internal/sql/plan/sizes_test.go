package plan

import (
	"strings"
	"testing"
)

// Guards P10: each call for a size gets its check, and only a mere column of a list may show NULL in place of the
// error.
func TestEachCallForASizeIsChecked(t *testing.T) {
	short := strings.NewReplacer("ringside.whole_relation(", "<", "ringside.whole_database(", "<db ",
		", true)", " listed>", ", false)", ">")
	for sql, want := range map[string]string{
		"select pg_relation_size('t', 'main')":                  "select pg_relation_size(<'t'>, 'main')",
		"select pg_catalog.pg_table_size((array[a, b])[1])":     "select pg_catalog.pg_table_size(<(array[a, b])[1]>)",
		"select pg_table_size(pg_indexes_size($1)::oid)":        "select pg_table_size(<pg_indexes_size(<$1>)::oid>)",
		"select 'pg_table_size(1)', pg_database_size('d')":      "select 'pg_table_size(1)', pg_database_size(<db 'd'>)",
		"select pg_size_pretty(pg_table_size(oid)) from c":      "select pg_size_pretty(pg_table_size(<oid listed>)) from c",
		"select case when pg_table_size(o) > 0 then 1 end":      "select case when pg_table_size(<o>) > 0 then 1 end",
		"select case when a then pg_table_size(o)::int end":     "select case when a then pg_table_size(<o listed>)::int end",
		"select sum(pg_table_size(o)) from c":                   "select sum(pg_table_size(<o>)) from c",
		"select pg_table_size(o) from c order by 1 limit 5":     "select pg_table_size(<o>) from c order by 1 limit 5",
		"select pg_table_size(o) into t from c":                 "select pg_table_size(<o>) into t from c",
		"select pg_table_size(o) from c union all select 1":     "select pg_table_size(<o>) from c union all select 1",
		"select (o).pg_table_size from c":                       "refused",
		"do $$ begin perform pg_table_size('t'); end $$":        "refused",
		"create materialized view m as select pg_table_size(1)": "refused",
		"select mine.pg_table_size(1), pg_column_size(1)":       "",
	} {
		got := ""
		if s, _ := analyzeText(t, sql); s.Measures() {
			checked, ok := s.CheckSizes([]byte(sql), false)
			if got = short.Replace(string(checked)); !ok {
				got = "refused"
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}
