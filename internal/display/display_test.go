package display

import (
	"strings"
	"testing"
)

func TestText(t *testing.T) {
	for _, test := range []struct{ got, want string }{
		{Printable("user:é 1"), "user:é 1"},
		{Printable(""), "-"},
		{Printable("a\x1b[2J"), `"a\x1b[2J"`},
		{Printable("a\xff"), `"a\xff"`},
		{OneLine("failed:\r\n\tone\ntwo"), "failed: one two"},
		{Count(0, "part"), "0 parts"},
		{Count(1, "part"), "1 part"},
		{Percent(2.0 / 3), "66.67%"},
	} {
		if test.got != test.want {
			t.Errorf("got %q, want %q", test.got, test.want)
		}
	}
}

func TestWriteTablesAlignsColumnsAndSkipsEmptyTables(t *testing.T) {
	first, last := NewTable("KEY", "N"), NewTable("NOTE")
	first.Add("a\tb", 1)
	first.Add("", 20)
	last.Add("done")
	var out strings.Builder
	if err := WriteTables(&out, NewTable("EMPTY"), first, NewTable("EMPTY"), last); err != nil {
		t.Fatal(err)
	}
	if want := "KEY     N\n\"a\\tb\"  1\n-       20\n\nNOTE\ndone\n"; out.String() != want {
		t.Errorf("got\n%swant\n%s", out.String(), want)
	}
}
