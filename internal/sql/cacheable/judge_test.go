package cacheable

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

func selectOf(t *testing.T, sql string) (*Select, *syntax.Scanned) {
	t.Helper()
	tree, err := syntax.Parse(sql)
	if err != nil {
		t.Fatal(err)
	}
	var scanner syntax.Scanner
	var text syntax.Scanned
	if _, err := scanner.Next([]byte(sql), &text); err != nil {
		t.Fatal(err)
	}
	return Of(tree, &text), &text
}

type facts = pgcatalog.ResultRelation

// testCatalog has the tables a, b, other.a and p, which are enrolled in that order, and one for each obstacle.
func testCatalog() (*Catalog, []Enrolled) {
	c := &Catalog{
		Functions: []Function{
			{Name: "count", Volatility: "i"}, {Name: "max", Volatility: "i"}, {Name: "to_char", Volatility: "s"},
			{Name: "date", Volatility: "s"}, {Name: "now", Volatility: "s"}, {Name: "random", Volatility: "v"},
			{Name: "timezone", Volatility: "s"}, {Name: "pg_size_pretty", Volatility: "i"},
			{Name: "score", Volatility: "v", OfValue: true, OfRow: true}, {Name: "said", Volatility: "v", OfValue: true},
		},
		ResultFacts: pgcatalog.ResultFacts{Operators: []string{"@@@"}, Types: map[string]bool{"mood": true, "checked": false}},
	}
	var enrolled []Enrolled
	add := func(r Relation, record *Enrolled) {
		r.OID = uint32(len(c.Relations) + 1)
		if r.Schema == "" {
			r.Schema = "public"
		}
		if r.Kind == "" {
			r.Kind = "r"
		}
		if record != nil {
			record.Name = r.Schema + "." + r.Name
			enrolled = append(enrolled, *record)
		}
		c.Relations = append(c.Relations, r)
	}
	sound := func(r Relation) { r.Token = "t"; add(r, &Enrolled{Token: "t"}) }
	view := func(name string, v pgcatalog.View) {
		add(Relation{Name: name, Kind: "v", ResultRelation: facts{View: &v}}, nil)
	}
	sound(Relation{Name: "a", Columns: map[string]Class{"id": "", "said": "", "at": Time}})
	sound(Relation{Name: "b"})
	sound(Relation{Schema: "other", Name: "a"})
	sound(Relation{Name: "p", Kind: "p"})
	add(Relation{Name: "p1", Parents: []uint32{4}, ResultRelation: facts{Partition: true, Token: "t"}}, nil)
	view("ab", pgcatalog.View{Relations: []uint32{1, 2}, Functions: []string{"count"}})
	view("abp", pgcatalog.View{Relations: []uint32{6, 5}})
	view("timed", pgcatalog.View{Relations: []uint32{1}, Functions: []string{"now"}})
	view("nested", pgcatalog.View{Relations: []uint32{8}})
	view("system", pgcatalog.View{Relations: []uint32{1259}})
	view("locking", pgcatalog.View{Relations: []uint32{1}, Unfit: true})
	sound(Relation{Name: "parent"})
	sound(Relation{Name: "child", Parents: []uint32{12}})
	sound(Relation{Name: "young", Kind: "p"})
	add(Relation{Name: "young1", Parents: []uint32{14}, ResultRelation: facts{Partition: true}}, nil)
	sound(Relation{Name: "secret", RowSecurity: true})
	sound(Relation{Name: "scratch", ResultRelation: facts{Unlogged: true}})
	sound(Relation{Name: "fed", ResultRelation: facts{Subscribed: true}})
	sound(Relation{Name: "hooked", ResultRelation: facts{Hooked: true}})
	sound(Relation{Name: "shifts", Columns: map[string]Class{"starts": ZoneTime}})
	add(Relation{Name: "renamed", ResultRelation: facts{Token: "another"}}, &Enrolled{Token: "t"})
	add(Relation{Name: "paused", ResultRelation: facts{Token: "t"}}, &Enrolled{Token: "t", Obstacle: "is paused", Paused: true})
	add(Relation{Name: "unlisted"}, nil)
	add(Relation{Name: "totals", Kind: "m"}, nil)
	add(Relation{Name: "remote", Kind: "f"}, nil)
	return c, enrolled
}

func TestWhichStatementsAreOnlyPaused(t *testing.T) {
	catalog, enrolled := testCatalog()
	schema := NewSchema(catalog, nil, enrolled)
	for sql, want := range map[string]bool{
		"select from paused":           true,
		"select from paused, ab":       true,
		"select from a":                false,
		"select from paused, unlisted": false,
		"select from paused, secret":   false,
		"select now() from paused":     false,
	} {
		shape, _ := selectOf(t, sql)
		if got := shape.Judge(schema, &Session{Path: []string{"public"}}).Paused; got != want {
			t.Errorf("%s: %t, want %t", sql, got, want)
		}
	}
}

func TestJudge(t *testing.T) {
	catalog, enrolled := testCatalog()
	schema := NewSchema(catalog, nil, enrolled)
	session := &Session{Path: []string{"public", "other"}}
	const pure, impure = "pure: ", "impure: "
	for sql, want := range map[string]string{
		"select * from a":                                     "[0]",
		"select * from other.a, a":                            "[0 2]",
		"select (select max(id) from b) from a x, a y":        "[0 1]",
		"select 1 from a order by (select 1 from p1)":         "[0 3]",
		"with w as (select from b) select from w":             "[1]",
		"with a as (select from b) select from a":             "[0 1]",
		"select count(*) from abp":                            "[0 1 3]",
		"select to_char(at, 'YYYY'), date(at), a.said from a": "[0]",
		"select max(at)::date, '2020-01-01'::date from a":     "[0]",
		"select 'sad'::mood from a":                           "[0]",

		"select 1":               pure + "no table",
		"select from unlisted":   pure + "not a cached table",
		"select from paused":     pure + "is paused",
		"select from renamed":    pure + "lacks its trigger",
		"select from young":      pure + "lacks its trigger",
		"select from scratch":    pure + "unlogged",
		"select from fed":        pure + "subscription",
		"select from totals":     pure + "materialized",
		"select from secret":     impure + "row security",
		"select from remote":     impure + "foreign",
		"select from hooked":     impure + "casts or comparisons",
		"select from parent":     impure + "inheritance",
		"select from child":      impure + "inheritance",
		"select from pg_class":   impure + "system catalog",
		"select from absent":     impure + "no table that ringside knows",
		"select from nested":     impure + "public.timed calls now",
		"select from system":     impure + "system catalog",
		"select from locking":    impure + "has a lock",
		"select from shifts":     impure + "timetz",
		"select now() from a":    impure + "calls now",
		"select absent() from a": impure + "calls absent",

		"select from a where exists (select random())":         impure + "calls random",
		"select pg_size_pretty(1) from a":                      impure + "calls pg_size_pretty",
		"select a.score from a":                                impure + "may call score",
		"select (id).said from b":                              impure + "may call said",
		"select id @@@ 1 from a":                               impure + "operator @@@",
		"select 1::checked from a":                             impure + "casts to checked",
		"select 'a'::regclass from a":                          impure + "regclass",
		"select said::date from a":                             impure + "cast text",
		"select date(said) from a":                             impure + "cast text",
		"select ('n' || 'ow')::date from a":                    impure + "cast text",
		"select at::date from (select said as at from a) s":    impure + "cast text",
		"select at::date from (select said from a) s (at)":     impure + "cast text",
		"select current_user from a":                           impure + "the session",
		"select ctid from a":                                   impure + "system column",
		"select from (select from a for key share) s":          impure + "locks rows",
		"select from a tablesample system (1)":                 impure + "TABLESAMPLE",
		"with w as (delete from a returning id) select from w": impure + "writes",
		"select xmlelement(name x) from a":                     impure + "syntax",
		"select 1 into copy from a":                            impure + "writes",
	} {
		s, _ := selectOf(t, sql)
		v := s.Judge(schema, session)
		got, holds := fmt.Sprint(v.Tables), fmt.Sprint(v.Tables) == want
		if v.Refusal != "" {
			kind, words, _ := strings.Cut(want, " ")
			got = map[bool]string{true: pure, false: impure}[v.Pure] + v.Refusal
			holds = strings.HasPrefix(got, kind) && strings.Contains(v.Refusal, words)
		}
		if !holds {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}

func TestJudgeFollowsTheSessionAndAllShards(t *testing.T) {
	home, enrolled := testCatalog()
	joined, _ := testCatalog()
	joined.Relations[0].Token = ""
	hooked, _ := testCatalog()
	hooked.Hooks = "text to integer"
	for _, c := range []struct {
		name, sql string
		home      *Catalog
		others    []*Catalog
		session   Session
		want      string
	}{
		{"the first schema wins", "table a", home, nil, Session{Path: []string{"other", "public"}}, "[2]"},
		{"no schema has it", "table b", home, nil, Session{Path: []string{"other"}}, "[]"},
		{"timetz in UTC", "table public.shifts", home, nil, Session{UTC: true}, "[11]"},
		{"and converted", "select starts at time zone 'CET' from public.shifts", home, nil, Session{UTC: true}, "[]"},
		{"a shard lacks the trigger", "table public.a", home, []*Catalog{joined}, Session{}, "[]"},
		{"of another table", "table public.b", home, []*Catalog{joined}, Session{}, "[1]"},
		{"a shard lacks the table", "table public.a", home, []*Catalog{{}}, Session{}, "[0]"},
		{"a cast of built-in types", "table public.a", hooked, nil, Session{}, "[]"},
	} {
		s, _ := selectOf(t, c.sql)
		if v := s.Judge(NewSchema(c.home, c.others, enrolled), &c.session); fmt.Sprint(v.Tables) != c.want {
			t.Errorf("%s: got %+v, want the tables %s", c.name, v, c.want)
		}
	}
}

func TestAJudgedShapeKeepsNoSchemaInMemory(t *testing.T) {
	catalog, enrolled := testCatalog()
	schema := NewSchema(catalog, nil, enrolled)
	s, _ := selectOf(t, "table public.a")
	verdict, kept := s.Judge(schema, &Session{}), schema.self
	if runtime.GC(); kept.Value() != nil || s.last.verdict != verdict {
		t.Error("the schema is kept, or the verdict is not")
	}
}

func TestReadsClock(t *testing.T) {
	for value, want := range map[string]bool{
		"now": true, " NOW ": true, "Today 10:00": true, "10:00 tomorrow": true, "[yesterday,)": true, `{"n\ow"}`: true,
		"": false, "known": false, "nowhere": false, "yesterdays": false, "2026-01-01": false,
	} {
		_, literal := selectOf(t, "select 1, '"+value+"'")
		_, parameter := selectOf(t, "select $1")
		if ReadsClock(literal, nil) != want || ReadsClock(parameter, [][]byte{nil, []byte(value)}) != want {
			t.Errorf("%q: want %v", value, want)
		}
	}
	for _, sql := range []string{`select E'\x6eow'`, "select $$now$$", "select 'n'\n'ow'", `select U&'\006eow'`} {
		if _, text := selectOf(t, sql); !ReadsClock(text, nil) {
			t.Errorf("%s does not read the clock", sql)
		}
	}
}
