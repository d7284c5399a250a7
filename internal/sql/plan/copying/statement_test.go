package copying

import (
	"errors"
	"strings"
	"testing"

	"ringside/internal/sql/syntax"
)

func TestWhatCannotBeSpreadIsRefused(t *testing.T) {
	utf8 := Session{Version: 17, Encoding: "UTF8"}
	for _, c := range []struct {
		session   Session
		sql, want string
	}{
		{utf8, "copy t from '/file'", "a file"},
		{utf8, "copy t (id, a) from stdin", "no values for the shard key k"},
		{utf8, "copy t from stdin (on_error ignore)", "ON_ERROR"},
		{utf8, "copy t from stdin (default 'd')", "DEFAULT"},
		{utf8, "copy t from stdin (header 2)", "HEADER 2"},
		{utf8, "copy t from stdin (encoding 'Shift-JIS')", "separators"},
		{utf8, "copy t from stdin (encoding 'latin1', null 'é')", "NULL string"},
		{utf8, "copy t to stdout (encoding 'latin1')", "not the client's"},
		{utf8, "copy t (k) from stdin null '0'", "digits"},
		{Session{Encoding: "GBK"}, "copy t from stdin", "separators"},
		{Session{Encoding: "LATIN1"}, "copy t from stdin null '\xe9'", "not ASCII"},
		{Session{Encoding: "UTF8", Backslashes: true}, `copy t from stdin null '\\N'`, "backslash"},
	} {
		s, err := Parse(c.sql, c.session)
		if err == nil {
			_, err = s.Load(table, []string{"k"})
		}
		refusal, ok := errors.AsType[*syntax.Error](err)
		if !ok || refusal.Code != "0A000" || refusal.Hint == "" || !strings.Contains(refusal.Message, c.want) {
			t.Errorf("%s: got %v, want 0A000 with %q and a hint", c.sql, err, c.want)
		}
	}
}

func TestOptionsAreWrittenInOneSyntax(t *testing.T) {
	for sql, want := range map[string]string{
		`copy t to stdout`:                           ``,
		`copy binary t to stdout`:                    ` ("format" E'binary')`,
		`copy t to stdout (header 1, force_quote *)`: ` ("header" 1, "force_quote" *)`,
		`copy t to stdout using delimiters '''' csv header escape '\' force quote a, "B"`: ` ("delimiter" E'''', ` +
			`"format" E'csv', "header" true, "escape" E'\\', "force_quote" ("a", "B"))`,
	} {
		s, err := Parse(sql, Session{Encoding: "UTF8"})
		if err != nil {
			t.Fatal(err)
		}
		if got := s.options(); got != want {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}

func TestLineNumbersAreTheClientsOrUnknown(t *testing.T) {
	s := NewStream(&Load{})
	const rows = 2*maxSpan + 10
	for i := range int64(rows) {
		s.lines.add(1, 3*(i+1))
	}
	for context, want := range map[string]string{
		`COPY t, line 2097162, column a: "1"`: `COPY t, line 6291486, column a: "1"`,
		"function f\nCOPY t, Zeile 1048577":   "function f\nCOPY t, Zeile 3145731",
		"COPY t, line 1048576":                "COPY t, line ?",
		"COPY t, line 2097163":                "COPY t, line ?",
		"COPY other, line 2097162":            "COPY other, line 2097162",
	} {
		if got, _, _ := s.Renumber(context, "t"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
