package plan

import (
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

func TestWhatAStatementReaches(t *testing.T) {
	const opaque = bind.Writes | bind.Opaque
	catalog := pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			{OID: 1, Schema: "public", Name: "t", Kind: "r"},
			{OID: 2, Schema: "app", Name: "audited", Kind: "r", Reacts: true},
		},
		Functions: []pgcatalog.Function{
			{OID: 1, Schema: "public", Name: "twice", Source: "select 2 * $1", Language: "sql", Volatility: "i"},
			{OID: 2, Schema: "public", Name: "bump", Source: "update t set n = 1", Language: "sql", Volatility: "v"},
		},
	}
	sharded := bind.NewSchema(catalog, []bind.ShardedTable{{Name: "public.t", Column: "id"}})
	for _, c := range []struct {
		sql, tables, written string
		effects              bind.Effects
		triggers             bool
	}{
		{"select twice(n), lower(s) from t, t u, audited", "app.audited public.t", "", 0, false},
		{"select twice(bump())", "", "", opaque, true},
		{"select twice(absent())", "", "", opaque, true},
		{"select twice(1), query_to_xml('', true, true, '')", "", "", opaque, true},
		{"select twice(nextval('s')) from t for update", "public.t", "", bind.Traces | bind.Locks, false},
		{"update t set n = twice(1) from audited", "app.audited public.t", "public.t", bind.Writes, false},
		{"with w as (delete from audited) table t", "app.audited public.t", "app.audited", bind.Writes, true},
		{"insert into absent values (1)", "absent", "absent", bind.Writes, true},
		{"call twice(1)", "", "", opaque, true},
		{"truncate t", "public.t", "", bind.Writes | bind.Alters, true},
	} {
		for _, schema := range []*bind.Schema{sharded, bind.NewSchema(catalog, nil)} {
			r := routeText(t, schema, c.sql).Reach
			if strings.Join(r.Tables, " ") != c.tables || strings.Join(r.Written, " ") != c.written ||
				r.Effects != c.effects || r.RunsTriggers != c.triggers {
				t.Errorf("%s: got %+v", c.sql, r)
			}
		}
	}
	if r := routeText(t, bind.NewSchema(pgcatalog.Snapshot{}, nil), "select twice(1)"); r.Effects != opaque {
		t.Errorf("without a catalog: %+v", r.Reach)
	}
}

func TestWhichStatementsHideCalls(t *testing.T) {
	relations := []pgcatalog.Relation{
		{OID: 1, Schema: "public", Name: "t", Kind: "r"},
		{OID: 2, Schema: "public", Name: "v", Kind: "v"},
		{OID: 3, Schema: "public", Name: "secured", Kind: "r", RowSecurity: true},
	}
	with := func(language, volatility string, converts bool, operators ...string) []pgcatalog.Function {
		return []pgcatalog.Function{{
			OID: 1, Schema: "public", Name: "f", Language: language, Volatility: volatility,
			Converts: converts, Operators: operators,
		}}
	}
	named := with("plpgsql", "v", false)
	for _, c := range []struct {
		name, sql string
		functions []pgcatalog.Function
		want      bool
	}{
		{"a table", "with w as (table t) table w", named, false},
		{"a view", "table v", named, true},
		{"a policy", "select from t, secured", named, true},
		{"an unknown relation", "table absent", named, true},
		{"no catalog", "select 1", nil, true},
		{"a volatile operator", "select 1", with("plpgsql", "v", false, "###"), true},
		{"a volatile cast or check", "select 1", with("sql", "v", true), true},
		{"a harmless operator", "select 1", with("sql", "i", false, "###"), false},
		{"a compiled operator", "select 1", with("c", "s", false, "%"), false},
	} {
		schema := bind.NewSchema(pgcatalog.Snapshot{Relations: relations, Functions: c.functions}, nil)
		if got := routeText(t, schema, c.sql).HidesCalls; got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestAStatementWithVeryManyKeysGoesToAllShards(t *testing.T) {
	schema := bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
		{OID: 1, Schema: "public", Name: "t", Kind: "r", Columns: []pgcatalog.Column{{Name: "id", Type: 20}}},
	}}, []bind.ShardedTable{{Name: "public.t", Column: "id"}})
	for values, want := range map[int]Target{250_000: ByKey, 250_001: AllRows} {
		list := strings.Repeat(",1", values)[1:]
		for _, condition := range []string{"in (" + list + ")", "= any ('{" + list + "}')"} {
			r := routeText(t, schema, "delete from t where id "+condition)
			if r.Target != want || r.Method != Scatter || r.HasManyKeys() != (want == AllRows) {
				t.Errorf("%.10s with %d values: %v, %v: %s", condition, values, r.Target, r.Method, r.Reason)
			}
		}
	}
}

func TestExplainRouteMayBeVerbose(t *testing.T) {
	for options, want := range map[string]bool{
		"route": false, "route, verbose": true, "VERBOSE ON, route": true, "route, verbose true": true,
		"route, verbose 1": true, "route, verbose false": false, "route, verbose 0": false,
	} {
		if s, _ := analyzeText(t, "explain ("+options+") select 1"); s.Kind != ExplainRoute || s.Verbose != want {
			t.Errorf("%s: got %+v", options, s)
		}
	}
}
