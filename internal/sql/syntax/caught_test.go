package syntax

import (
	"strings"
	"testing"
)

const caughtInsert = `CREATE OR REPLACE FUNCTION pg_temp.f(OUT r app."Users", OUT d text) RETURNS RECORD AS $x$ BEGIN ` +
	`INSERT INTO app."Users" ("id",r) VALUES (DEFAULT,lower('); $$')) RETURNING * INTO r; ` +
	`EXCEPTION WHEN unique_violation THEN GET STACKED DIAGNOSTICS d = PG_EXCEPTION_DETAIL; END $x$ LANGUAGE plpgsql; ` +
	`SELECT (f.r)."id", (f.r).r, f.d FROM pg_temp.f(); DROP FUNCTION IF EXISTS pg_temp.f();`

func TestReadCaughtInsert(t *testing.T) {
	want := CaughtInsert{
		Insert: `insert into app."Users" ("id",r) VALUES (DEFAULT,lower('); $$')) ` +
			`returning "id", r, null::pg_catalog.text as d`,
		Columns: `select (null::app."Users")."id", (null::app."Users").r, null::pg_catalog.text as d where false`,
	}
	if got, ok := ReadCaughtInsert([]byte(caughtInsert+" -- traced"), false); got != want || !ok {
		t.Errorf("got %q and %v, want %q", got, ok, want)
	}
}

func TestACaughtInsertHasExactlyItsForm(t *testing.T) {
	for name, change := range map[string][2]string{
		"a lasting function":    {"FUNCTION pg_temp.f(OUT", "FUNCTION public.f(OUT"},
		"another row type":      {`OUT r app."Users"`, `OUT r app.users`},
		"two rows":              {") RETURNING", "), (1, 2) RETURNING"},
		"a variable":            {"DEFAULT,", "length(d),"},
		"a variable by number":  {"DEFAULT,", "$2,"},
		"FOUND":                 {"DEFAULT,", "found::int,"},
		"an upsert":             {") RETURNING", ") ON CONFLICT (id) DO UPDATE SET r = d RETURNING"},
		"a second statement":    {"INTO r;", "INTO r; DELETE FROM t;"},
		"another condition":     {"unique_violation", "others"},
		"another diagnostic":    {"PG_EXCEPTION_DETAIL", "MESSAGE_TEXT"},
		"another owner's right": {"plpgsql;", "plpgsql SECURITY DEFINER;"},
		"another function":      {"FROM pg_temp.f()", "FROM pg_temp.g()"},
		"a condition":           {"FROM pg_temp.f()", "FROM pg_temp.f() WHERE false"},
		"a fourth statement":    {"EXISTS pg_temp.f();", "EXISTS pg_temp.f(); COMMIT"},
	} {
		if got, ok := ReadCaughtInsert([]byte(strings.Replace(caughtInsert, change[0], change[1], 1)), false); ok {
			t.Errorf("%s: got %q", name, got)
		}
	}
	for n := range len(caughtInsert) - len(";") {
		if got, ok := ReadCaughtInsert([]byte(caughtInsert[:n]), false); ok {
			t.Errorf("the first %d bytes: got %q", n, got)
		}
	}
}

// Whatever the text, its two parts must be one statement each.
func FuzzReadCaughtInsert(f *testing.F) {
	f.Add(caughtInsert, false)
	f.Fuzz(func(t *testing.T, sql string, backslashes bool) {
		got, _ := ReadCaughtInsert([]byte(sql), backslashes)
		for _, part := range []string{got.Insert, got.Columns} {
			lexer := NewLexer([]byte(part), backslashes)
			for token := lexer.Next(); token.Kind != EndToken; token = lexer.Next() {
				if token.Is(";") {
					t.Fatalf("%q has several statements", part)
				}
			}
		}
	})
}
