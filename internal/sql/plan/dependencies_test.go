package plan

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/syntax"
)

// keyableSchema has the cached tables t and u, and the view v of u.
func keyableSchema(facts pgcatalog.ResultFacts) *cacheable.Schema {
	columns := []pgcatalog.Column{
		{Name: "k", Type: bind.OIDInt4}, {Name: "ref", Type: bind.OIDInt8}, {Name: "tag", Type: bind.OIDVarchar},
		{Name: "blind", Type: bind.OIDText, Loose: true}, {Name: "padded", Type: bind.OIDBpchar},
		{Name: "amount", Type: bind.OIDNumeric}, {Name: "derived", Type: bind.OIDInt4, Generated: true},
	}
	facts.Relations = map[uint32]pgcatalog.ResultRelation{1: {}, 2: {}, 3: {View: &pgcatalog.View{Relations: []uint32{2}}}}
	catalog := cacheable.CatalogOf(pgcatalog.Snapshot{Results: &facts, Relations: []pgcatalog.Relation{
		{OID: 1, Schema: "public", Name: "t", Kind: "r", Columns: columns},
		{OID: 2, Schema: "public", Name: "u", Kind: "r", Columns: columns},
		{OID: 3, Schema: "public", Name: "v", Kind: "v", Columns: columns},
	}})
	return cacheable.NewSchema(catalog, nil, []cacheable.Enrolled{{Name: "public.t"}, {Name: "public.u"}})
}

// dependenciesOf prints each confined mention with its readable columns, and the bare name of any other table.
func dependenciesOf(t *testing.T, schema *cacheable.Schema, sql string, params bind.Params) string {
	t.Helper()
	var text syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
		t.Fatal(err)
	}
	st, session := Analyze(&text), &cacheable.Session{Path: []string{"public"}}
	var reader bind.KeyReader
	reader.Reset(&text, &params, true)
	var all []string
	for _, d := range st.Dependencies(st.Select.Judge(schema, session), session.Path) {
		table := []string{"t", "u"}[d.Table]
		if len(d.Mentions) == 0 {
			all = append(all, table)
		}
		for _, m := range d.Mentions {
			mention := table
			for _, by := range m.By {
				if keys, ok := reader.Values(nil, &by); ok {
					mention += fmt.Sprintf(".%s%s", by.Column, each.Map(keys, func(k bind.Key) []byte { return k.Text }))
				}
			}
			all = append(all, mention)
		}
	}
	return strings.Join(all, " ")
}

func TestWhichRowsASelectDependsOn(t *testing.T) {
	schema := keyableSchema(pgcatalog.ResultFacts{UTF8: true})
	for from, want := range map[string]string{
		"t where k = '01'":                     "t.k[1]",
		"t where k in (1, 2) and tag = '01'":   "t.k[1 2].tag[01]",
		"t where k = any ('{2,1,2}')":          "t.k[1 2]",
		"t where k = 1 or k = 2":               "t.k[1 2]",
		"t where k = 1 or ref = 1":             "t",
		"t where k = 1 or k = null":            "t",
		"t where not (k = 1)":                  "t",
		"t where k is null":                    "t",
		"t where blind = 'a' and padded = 'a'": "t",
		"t where amount = 1 and derived = 1":   "t",
		"t where tag = blind and blind = 'a'":  "t",
		"t x (ref, k) where k = 1":             "t.ref[1]",

		"t a, t b where a.k = 1 and b.ref = 2":                          "t.k[1] t.ref[2]",
		"t a join t b on b.k = a.ref where a.k = 1":                     "t",
		"t join u on u.ref = t.k where t.k = 1 and t.ref = 2":           "t.k[1].ref[2] u.ref[1]",
		"t join u on u.k = t.ref where t.k = 1":                         "t.k[1] u",
		"t left join u on u.k = 2 and t.k = 1":                          "t u.k[2]",
		"(select k from t order by k limit 1) s where k = 1":            "t",
		"t where k = 1 and not exists (select from u where k = t.k)":    "t.k[1] u.k[1]",
		"(select k from t union select ref from u) s where k = 1":       "t.k[1] u.ref[1]",
		"t, u, v where t.k = 1 and u.k = 1 and v.k = 1":                 "t.k[1] u",
		"t where k in (0" + strings.Repeat(", 1", bind.MaxValues) + ")": "t",
	} {
		if got := dependenciesOf(t, schema, "select from "+from, bind.Params{}); got != want {
			t.Errorf("%s: got %q, want %q", from, got, want)
		}
	}
}

func TestAValueCountsOnlyIfItsEqualityIsThatOfItsText(t *testing.T) {
	utf8 := pgcatalog.ResultFacts{UTF8: true}
	for _, c := range []struct {
		where    string
		declared uint32
		facts    pgcatalog.ResultFacts
		want     string
	}{
		{"tag = $1", 0, utf8, "t.tag[01]"},
		{"tag = $1", bind.OIDBpchar, utf8, "t"},
		{"k = $1", bind.OIDFloat4, utf8, "t"},
		{"k = $1 and ref = $1", 0, utf8, "t.k[1].ref[1]"},
		{"padded = $1 and tag = $1", 0, utf8, "t"},
		{"k = $1 and tag = $1::text", 0, utf8, "t"},
		{"k = $1 and tag = $1::text", bind.OIDInt4, utf8, "t.k[1].tag[1]"},
		{"k = 1 and tag = 'a'", 0, pgcatalog.ResultFacts{}, "t.k[1]"},
		{"tag = 1", 0, pgcatalog.ResultFacts{UTF8: true, LooseEquality: true}, "t"},
	} {
		params := bind.Params{Types: []uint32{c.declared}, Values: [][]byte{[]byte("01")}}
		if got := dependenciesOf(t, keyableSchema(c.facts), "select from t where "+c.where, params); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
