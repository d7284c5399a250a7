package insert

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

var testSchema = bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
	{OID: 1, Schema: "public", Name: "t", Kind: "r", Columns: []pgcatalog.Column{
		{Name: "id", Type: bind.OIDInt8, Default: true, Sequence: 10, UsesSequence: true}, {Name: "v", Type: bind.OIDText},
	}},
	{OID: 2, Schema: "public", Name: `O"dd`, Kind: "r", Columns: []pgcatalog.Column{
		{Name: "n", Type: bind.OIDInt4, Identity: "a", Sequence: 11, UsesSequence: true}, {Name: "k", Type: bind.OIDText},
		{Name: "values", Type: bind.OIDText},
	}},
	{OID: 10, Schema: "public", Name: "t_id_seq", Kind: "S"},
	{OID: 12, Schema: "public", Name: "other", Kind: "S"},
}}, []bind.ShardedTable{{Name: "public.t", Column: "id"}, {Name: `public.O"dd`, Column: "k"}})

// testInput puts keys whose last byte is odd on s1, and the others on s2. Ids begin at 101.
func testInput(sql string, params ...string) Input {
	in := Input{
		Text: []byte(sql), Params: &bind.Params{}, Schema: testSchema, Home: "s1",
		Session: bind.Session{SearchPath: []string{"public"}, UTF8: true},
		Owner:   func(k bind.Key) string { return []string{"s2", "s1"}[k.Text[len(k.Text)-1]%2] },
	}
	for _, value := range params {
		in.Params.Values = append(in.Params.Values, []byte(value))
	}
	last := int64(100)
	in.Draw = func(d Draw) (ids []int64, _ error) {
		for range d.Count {
			last++
			ids = append(ids, last)
		}
		return ids, nil
	}
	return in
}

func (q Query) String() string {
	text := strings.ReplaceAll(string(q.SQL), "pg_catalog.", "")
	for _, a := range q.Arguments {
		if a.Param > 0 {
			text += fmt.Sprintf(" <$%d>", a.Param)
		} else {
			text += fmt.Sprintf(" <%s>", a.Text)
		}
	}
	return text
}

func TestCut(t *testing.T) {
	for sql, want := range map[string]string{
		`insert into t default values returning id`:                          `|t|0|1||returning id`,
		`INSERT INTO db.S."T" AS x (a, b[1]) VALUES (1, f(2, 3)), (4, ')')`:  `s|T|2|2||`,
		`insert into t values (array[1, 2]) /* , (2) */ -- returning`:        `|t|0|1||`,
		`insert into t (values) values (1) on conflict on constraint c do x`: `|t|1|1||on conflict on constraint c do x`,
		`insert into t (values (1)) returning *`:                             `|t|0|0|(values (1))|returning *`,
		`insert into t values (1), (2) order by 1 limit 1`:                   `|t|0|0|values (1), (2) order by 1 limit 1|`,
		`insert into t (a) (select 1) union table u on conflict do nothing`:  `|t|1|0|(select 1) union table u|on conflict do nothing`,
		`insert into t select 1 as returning from a join b on conflict = 1`:  `|t|0|0|select 1 as returning from a join b on conflict = 1|`,
		`with insert as (select 1) insert into t table insert`:               `|t|0|0|table insert|`,
		`insert into U&"t" values (1)`:                                       ``,
		`select 1`:                                                           ``,
	} {
		got := ""
		if l, ok := cut([]byte(sql), false); ok {
			got = fmt.Sprintf("%s|%s|%d|%d|%s|%s", l.schema, l.table, len(l.list), len(l.rows), l.query, l.tail)
		}
		if got != want {
			t.Errorf("%s\n got: %s\nwant: %s", sql, got, want)
		}
	}
}

func TestNew(t *testing.T) {
	for _, c := range []struct {
		sql     string
		params  []string
		answers []Result // to the queries, in their order
		want    []string // the queries, and then the parts
	}{
		{sql: `insert into t (v) values ('a'), ('b'), (default) returning id`, want: []string{
			`s1: insert into t (v, "id") values ('a', 101), (default, 103) returning id`,
			`s2: insert into t (v, "id") values ('b', 102) returning id`,
		}},
		{sql: `insert into t values (-3), ('04'::bigint), (nextval('t_id_seq'::regclass)), (5.5)`, want: []string{
			`s1: insert into t ("id") values (-3), (101)`, `s2: insert into t ("id") values ('04'::bigint), (5.5)`,
		}},
		{
			sql:    `insert into t values ($1, $2), ($3, '$1' || $2) on conflict (id) do update set v = $4 returning v`,
			params: []string{"1", "a", "2", "b"},
			want: []string{
				`s1: insert into t ("id", "v") values ($1, $2) on conflict (id) do update set v = $3 returning v, ` +
					`"id"::text <$1> <$2> <$4>`,
				`s2: insert into t ("id", "v") values ($1, '$1' || $2) on conflict (id) do update set v = $3 returning v, ` +
					`"id"::text <$3> <$2> <$4>`,
			},
		},
		{sql: `insert into "O""dd" (n, k) overriding user value values (7, 'a')`, want: []string{
			`s1: insert into "O""dd" (n, k) overriding system value values (101, 'a')`,
		}},
		{
			sql: `insert into "O""dd" (k) values (lower($1)), (null), ('b')`, params: []string{`'\B`},
			answers: []Result{{Rows: [][][]byte{{[]byte(`'\b`)}, {nil}}}},
			want: []string{
				`values ((lower($1))::text), ((null)::text) <$1>`,
				`s1: insert into "O""dd" (k, "n") overriding system value values (null, 102)`,
				`s2: insert into "O""dd" (k, "n") overriding system value values (E'''\\b', 101), ('b', 103)`,
			},
		},
		{
			sql: `with u as (select $1) insert into t select * from u`, params: []string{"x"},
			answers: []Result{
				{Types: []uint32{bind.OIDInt4, bind.OIDText}, Rows: [][][]byte{{[]byte("1"), []byte(`"\`)}, {[]byte("3"), nil}}},
				{Rows: [][][]byte{{[]byte("integer"), []byte("t")}, {[]byte("text"), []byte("t")}}},
			},
			want: []string{
				`with u as (select $1) select * from u <$1>`, Query{[]byte(typesSQL), []Argument{{Text: []byte(`{"23","25"}`)}}}.String(),
				`s1: insert into t ("id", "v") select c0::integer, c1 from rows from (unnest($1::text[]), unnest($2::text[])) ` +
					`source (c0, c1) <{"1","3"}> <{"\"\\",NULL}>`,
			},
		},
	} {
		var got []string
		in := testInput(c.sql, c.params...)
		in.Evaluate = func(q Query) (Result, error) {
			if got = append(got, q.String()); len(got) > len(c.answers) {
				return Result{}, fmt.Errorf("asked %s", q)
			}
			return c.answers[len(got)-1], nil
		}
		plan, err := New(in)
		if err != nil {
			t.Errorf("%s: %v", c.sql, err)
			continue
		}
		for _, part := range plan.Parts {
			got = append(got, part.Shard+": "+part.Query.String())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s\n got: %s\nwant: %s", c.sql, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}

func TestNewRefuses(t *testing.T) {
	for sql, words := range map[string]string{
		`insert into missing values (1)`:                                  "target",
		`insert into t (added) values (1)`:                                "not known to have",
		`insert into "O""dd" (values) values ('a')`:                       "default",
		`with d as (delete from u) insert into t values (1), (3)`:         "writes",
		`with r as (select random()) insert into t values (1), (2)`:       "WITH",
		`insert into t (v[1]) select 1`:                                   "element",
		`with u as (select) insert into t select 1 returning (table u)`:   "subquery",
		`with r as (select 1) insert into t values ((select * from r))`:   "WITH",
		`insert into t values (1, 'more', 'than the table has'), (2,3,4)`: "not known to have",
	} {
		_, err := New(testInput(sql))
		refusal, ok := errors.AsType[*syntax.Error](err)
		if !ok || refusal.Code != "0A000" || !strings.Contains(refusal.Message, words) || refusal.Hint == "" {
			t.Errorf("%s: got %v, want %q", sql, err, words)
		}
	}
}

// A sample has every row that could need another shard, and its size does not depend on the others.
func TestSample(t *testing.T) {
	rows := []string{"(1, 'first')", "(1, 'same key')"}
	for i := 3; i < 20_000; i += 2 {
		rows = append(rows, "("+strconv.Itoa(i)+", null)")
	}
	plan, err := New(testInput("insert into t values " + strings.Join(rows, ", ") + ", (5, (select v from u))"))
	if err != nil {
		t.Fatal(err)
	}
	const want = `insert into t ("id", "v") values (1, 'first'), (3, null), (5, (select v from u))`
	if part := plan.Parts[0]; part.Sample.String() != want || len(part.Keys) != 10_000 {
		t.Errorf("got %d keys and %.200s", len(part.Keys), part.Sample)
	}
}

func TestMerge(t *testing.T) {
	for _, c := range []struct {
		tail     string
		returned [2]string // the keys of each part's rows
		want     string
	}{
		{"returning id", [2]string{"135", "24"}, "12345"},
		{"on conflict do nothing returning id", [2]string{"35", "2"}, "235"},
		{"on conflict do nothing returning id", [2]string{"", ""}, ""},
		{"on conflict do nothing returning id", [2]string{"19", "24"}, "1249"},
	} {
		plan, err := New(testInput("insert into t values (1), (2), (3), (4), (5) " + c.tail))
		if err != nil {
			t.Fatal(err)
		}
		got, rest := "", c.returned
		err = plan.Merge(func(part int) ([]byte, bool, error) {
			return []byte(rest[part][:min(1, len(rest[part]))]), rest[part] != "", nil
		}, func(part int) error {
			got, rest[part] = got+rest[part][:1], rest[part][1:]
			return nil
		})
		if err != nil || got != c.want {
			t.Errorf("%v: got %s and %v", c, got, err)
		}
	}
}

func TestDirect(t *testing.T) {
	for sql, want := range map[string]string{
		`insert into t (v) values ($2 || $1) returning id`:           `insert into t (v, "id") values ($2 || $1, ID) returning id`,
		`insert into t values (nextval('t_id_seq'))`:                 `insert into t ("id") values (ID)`,
		`insert into "O""dd" (k) values ($1)`:                        `insert into "O""dd" (k, "n") overriding system value values ($1, ID)`,
		`insert into t values (1)`:                                   ``,
		`insert into t values (nextval('other'))`:                    ``,
		`insert into t (v) values ('a'), ('b')`:                      ``,
		`insert into t values (default), (7)`:                        ``,
		`insert into "O""dd" (k) values ($1), ('c')`:                 `insert into "O""dd" (k, "n") overriding system value values ($1, ID), ('c', ID2)`,
		`insert into "O""dd" (k) values ($1), ($2)`:                  ``,
		`insert into "O""dd" (k) values ('a'), (null)`:               ``,
		`insert into "O""dd" (n, k) values (default, 'a'), (1, 'a')`: ``,
		`insert into t (v) select 'a'`:                               ``,
		`insert into t (v, id) values ('too few')`:                   ``,
		`insert into t (v) values ('too', 'many')`:                   ``,
		`insert into "O""dd" (k) values (lower('A'))`:                ``,
		`insert into "O""dd" (n, k) values (1, 'always')`:            ``,
	} {
		got := ""
		if one := NewDirect(testInput(sql, "a", "b")); one != nil {
			got = string(one.SQL([][]byte{[]byte("ID"), []byte("ID2")}))
		}
		if got != want {
			t.Errorf("%s\n got: %s\nwant: %s", sql, got, want)
		}
	}
}

// NewDirect is given texts that no server has accepted.
func FuzzDirect(f *testing.F) {
	for _, sql := range []string{
		`insert into t (v) values ($1) on conflict do nothing returning id`, `insert into t (`, `insert into t values (,)`,
		`with a as (select 1) insert into "O""dd" overriding system value values (default, E'\'', nextval('`,
	} {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		one := NewDirect(testInput(sql, "1"))
		if one == nil {
			return
		}
		if text := one.SQL(slices.Repeat([][]byte{[]byte("4711")}, len(sql))); !strings.Contains(string(text), "4711") {
			t.Errorf("%q has become %q, without its id", sql, text)
		}
	})
}

// The router refuses a sample that keeps ON CONFLICT DO NOTHING, if an index lacks the shard key.
func TestConflictsThatNewIDsRuleOut(t *testing.T) {
	columns := []pgcatalog.Column{
		{Name: "id", Type: bind.OIDInt8, Default: true, Sequence: 10, UsesSequence: true},
		{Name: "k", Type: bind.OIDInt4}, {Name: "mail", Type: bind.OIDText},
	}
	schema := bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
		{OID: 1, Schema: "public", Name: "link", Kind: "r", Columns: columns},
		{OID: 2, Schema: "public", Name: "person", Kind: "r", Columns: columns},
		{OID: 3, Schema: "public", Name: "link_pkey", Kind: "i", Table: 1, Unique: true, Distinguishes: []string{"id"}},
		{OID: 4, Schema: "public", Name: "person_pkey", Kind: "i", Table: 2, Unique: true, Distinguishes: []string{"id"}},
		{OID: 5, Schema: "public", Name: "mail_key", Kind: "i", Table: 2, Unique: true, Distinguishes: []string{"mail"}},
		{OID: 10, Schema: "public", Name: "id_seq", Kind: "S"},
	}}, []bind.ShardedTable{{Name: "public.link", Column: "k"}, {Name: "public.person", Column: "k"}})
	for sql, judged := range map[string]bool{
		`insert into link (k) values (1) on conflict do nothing`:                    false,
		`insert into link values (default, 1), (default, 3) on conflict do nothing`: false,
		`insert into link (k) values (1), (2) on conflict do nothing returning id`:  false,
		`insert into link values (default, 1), (7, 3) on conflict do nothing`:       true,
		`insert into link (k) values (1) on conflict (id) do nothing`:               true,
		`insert into person (k, mail) values (1, 'a') on conflict do nothing`:       true,
	} {
		in := testInput(sql)
		in.Schema = schema
		p, err := New(in)
		if err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		part := p.Parts[0]
		if strings.Contains(part.Sample.String(), "conflict") != judged || !strings.Contains(part.Query.String(), "conflict") {
			t.Errorf("%s\nsends %s\nand has the router judge %s", sql, part.Query, part.Sample)
		}
	}
}
