package origin

import (
	"fmt"
	"strings"
	"testing"

	"ringside/shard/keyspace"
)

// Each value is written back as GET gave it and as HGET gave it, and then copied to another row.
func TestWritingBackWhatWasReadChangesNothing(t *testing.T) {
	t.Parallel()
	const (
		exact    = iota
		readsThe // a copy reads the same, and is stored otherwise
		refused
	)
	cases := []struct {
		typ, value string
		copied     int
	}{
		{"jsonb[]", `{"[1, 2]","[3, 4]"}`, exact},
		{"jsonb[]", `{"[1]","[2, 3]","{\"a\": \"\\\\\"}","\"s\"",NULL}`, exact},
		{"jsonb[]", `{{1,2},{3,4}}`, readsThe},
		{"jsonb[]", `{"null"}`, readsThe},
		{"json[]", `{"[1,2]"}`, exact},
		{"json[]", `{}`, exact},
		{"int[]", `[0:2]={7,8,9}`, readsThe},
		{"text[]", `[-1:0][3:3]={{"a b"},{NULL}}`, readsThe},
		{"bounded", `[0:0]={1}`, readsThe},
		{"hstore", `"a"=>"1", "b\"\\"=>NULL, "c"=>"<x, \"y\"=>"`, exact},
		{"hstore", ``, exact},
		{"hstore[]", `{"\"a\"=>\"1\""}`, refused},
		{"holder", `("[0:1]={1,2}","{""[1]""}",null)`, readsThe},
		{"holder", `(,,)`, exact},
		{"numrange", `(1.50,2]`, exact},
		{"tstzrange", `["2026-01-02 03:00:00+09",infinity)`, exact},
		{"int4range[]", `{empty,"[1,3)"}`, exact},
		{"money", `-1234.56`, exact},
		{"bytea", `\x00ff5c`, exact},
		{"float8", `0.30000000000000004`, exact},
		{"float8", `-0`, exact},
		{"float4[]", `{NaN,-Infinity,1e-30}`, exact},
		{"numeric", `NaN`, exact},
		{"numeric[]", `{1.50,1e30}`, exact},
		{"interval", `-1 year +2 days -03:00:00`, exact},
		{"timestamptz", `0044-03-15 12:00:00+00 BC`, exact},
		{"date", `infinity`, exact},
		{"timetz", `03:00:00+09`, exact},
		{"bit(3)", `101`, exact},
		{"point", `(0.1,0.30000000000000004)`, exact},
		{"tsvector", `'a''b':1`, exact},
		{"bool", `f`, exact},
	}
	var keyspaces []string
	tables := []string{
		`create extension hstore`, `create domain bounded as int[]`, `create type holder as (a int[], b jsonb[], c jsonb)`,
	}
	for i, c := range cases {
		keyspaces = append(keyspaces, fmt.Sprintf("t%d:{id:int} t%[1]d", i))
		tables = append(tables, fmt.Sprintf(`create table t%d (id int primary key, v %s); insert into t%[1]d values (1, $$%[3]s$$)`,
			i, c.typ, c.value))
	}
	f := newRowFixture(t, Config{}, "", keyspaces, tables...)
	for i, c := range cases {
		stored := func(id int) string { return fmt.Sprintf(`select v::text from t%d where id = %d`, i, id) }
		before, body := f.text(stored(1)), f.do(fmt.Sprintf(`GET t%d:1`, i))
		field, _, err := keyspace.RowColumn([]byte(body), "v")
		if err != nil {
			t.Fatalf("%s %s: %s", c.typ, c.value, body)
		}
		want := "changed"
		if c.copied == refused {
			want = `BADROW column "v"`
		}
		f.want(fmt.Sprintf(`SET t%d:1 %s`, i, body), want)
		f.want(fmt.Sprintf(`HSET t%d:1 v %s`, i, field), want)
		f.wantSQL(stored(1), before)
		if c.copied == refused {
			continue
		}
		f.want(fmt.Sprintf(`SET t%d:2 %s`, i, strings.Replace(body, `"id":1`, `"id":2`, 1)), "inserted")
		if c.copied == exact {
			f.wantSQL(stored(2), before)
		}
		f.wantSQL(fmt.Sprintf(`select count(distinct to_jsonb(v)::text)::text from t%d`, i), "1")
	}
}

func TestANestedValueThatDiffersIsStored(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"}, `create extension hstore`,
		`create table r (id int primary key, ints int[], sums numeric[], docs jsonb[], tags hstore)`,
		`insert into r values (1, '[0:1]={7,8}', '{1.0}', '{{1,2}}', 'a=>1')`)
	for _, c := range []struct{ command, column, want string }{
		{`HSET r:1 ints [5:6]={7,8}`, "ints", "[5:6]={7,8}"},
		{`SET r:1 {"ints":[7,9]}`, "ints", "{7,9}"},
		{`SET r:1 {"ints":null}`, "ints", "<null>"},
		{`SET r:1 {"sums":[1.00]}`, "sums", "{1.00}"},
		{`SET r:1 {"docs":[[1,3]]}`, "docs", `{"[1, 3]"}`},
		{`SET r:1 {"tags":{"a":2}}`, "tags", `"a"=>"2"`},
		{`HSET r:1 tags b=>3`, "tags", `"b"=>"3"`},
	} {
		f.want(c.command, "changed")
		f.wantSQL(`select `+c.column+`::text from r`, c.want)
	}
	f.want(`HSET r:1 tags b=`, `BADROW column "tags"`)
}
