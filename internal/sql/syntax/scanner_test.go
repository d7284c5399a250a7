package syntax

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
)

func scanAll(s *Scanner, text string) (all []Scanned, err error) {
	for rest := []byte(text); len(rest) > 0; {
		var one Scanned
		consumed := len(text) - len(rest)
		if rest, err = s.Next(rest, &one); err != nil {
			return nil, err
		}
		if one.Offset += consumed; len(one.Text) > 0 {
			all = append(all, one.Clone())
		}
	}
	return all, nil
}

func scanOne(t testing.TB, text string) *Scanned {
	t.Helper()
	all, err := scanAll(new(Scanner), text)
	if err != nil || len(all) != 1 {
		t.Fatalf("%q: %d statements, %v", text, len(all), err)
	}
	return &all[0]
}

func scanCode(err error) string {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.Code
	}
	return ""
}

// scanSplits are texts in which "|" stands for a semicolon that ends a statement.
var scanSplits = []string{
	"select 1|commit",
	`select 'a;''b;', "c;""d;"|commit`,
	`select 'a\'|commit|--'`,
	`select E'a\';commit;--', e'\\'|commit`,
	"select E'a'\n'\\';'|commit",
	"select E'a' -- ';\n -- ;\r'\\';'|commit",
	"select 'a'\n'\\'|commit",
	`select date'\'|commit`,
	`select U&'\0061;', U&"\0061;", u&1, N'\', B'1', x'f'|commit`,
	"select $$;$$, $a$;$$;$b$;$a$, $ä1$;$ä1$|commit",
	"select $a$ $x$a$|commit",
	"select 1 a$$|commit|select 1 b$$",
	"select $1|select $2",
	"select 1 /* ; /* ; */ ; */|commit",
	"select 1 /*/ ; */ +/* ; */ 1 +-- ;\n1|commit",
	"select 1 -- ;\r|commit",
	"select 1 /* ' */|commit|select 1 -- '",
	"create rule r as on insert to t do (select 1; select 2)|commit",
	"create function f() returns int begin atomic select 1; select case when a then 1 end; end|commit",
	"CREATE OR REPLACE PROCEDURE p() BEGIN /* */ ATOMIC END|end",
	"create procedure p() begin atomic select 1 as case; select 1 case; end|commit",
	"create procedure p() begin atomic select 1 as end; select 1 end; select begin atomic; ;end|commit",
	"create procedure p() begin atomic create procedure q() begin atomic select 1; end; end|end",
	"create function begin(begin atomic) returns begin return begin|commit",
	"create function f() returns begin begin atomic return 1; end|commit",
	"create view function as select begin atomic|commit",
	"begin|select begin atomic|end",
}

func TestScannerSplitsWhereTheServerDoes(t *testing.T) {
	for _, marked := range scanSplits {
		text, want := strings.ReplaceAll(marked, "|", ";"), strings.Split(strings.TrimSuffix(marked, "|--'"), "|")
		all, err := scanAll(new(Scanner), text)
		var got []string
		for i, s := range all {
			got, want[min(i, len(want)-1)] = append(got, string(s.Text)), strings.TrimSpace(want[min(i, len(want)-1)])
			if !strings.HasPrefix(text[s.Offset:], string(s.Text)) {
				t.Errorf("%q: %q is not at %d", text, s.Text, s.Offset)
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

func TestScannerSkipsWhatIsNoStatement(t *testing.T) {
	for text, want := range map[string]string{
		"":                             "",
		" ; -- ping\n; /* */":          "",
		"; /* a */; /* b */ x ;; -- c": "/* b */ x",
		"/* no end; x":                 "/* no end; x",
		"x 'no end; y":                 "x 'no end; y",
		"x (; y":                       "x (; y",
	} {
		s := Scanned{Text: []byte("stale")}
		if rest, err := new(Scanner).Next([]byte(text), &s); string(s.Text) != want || len(rest) > 0 || err != nil {
			t.Errorf("%q: %q, rest %q, %v", text, s.Text, rest, err)
		}
	}
}

func TestScannerFollowsTheSessionsSettings(t *testing.T) {
	all, err := scanAll(&Scanner{Backslashes: true}, `select 'a\';b', n'\'', 'c', U&'\'; commit`)
	if err != nil || len(all) != 2 {
		t.Fatalf("%d statements, %v", len(all), err)
	}
	if got, want := string(all[0].parserText()), `select 'a__;b', n'__', 'c', U&'\'`; got != want {
		t.Errorf("the parser is given %s, want %s", got, want)
	}
	if got, _ := AppendString(nil, all[0].LiteralText(0), all[0].Literals[0].Kind); string(got) != "a';b" {
		t.Errorf("the first string is %q", got)
	}
	if got, want := string(scanOne(t, "select '\xe4' /* \xe4 */").parserText()), "select '_' /* _ */"; got != want {
		t.Errorf("the parser is given %q, want %q", got, want)
	}
	// In SJIS the two bytes are one character, and the string ends after them.
	if _, err := scanAll(&Scanner{ASCIIOnly: !SafeEncoding("SJIS")}, "select E'\x95\\'; commit; --'"); scanCode(err) != "0A000" {
		t.Errorf("SJIS: %v", err)
	}
}

func TestShapes(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"select * from t where a = 1 and b = 'x'", " select * from t where a = 0x2_a and b = 'y''\n'\n'z';", true},
		{"/* 1 */ UPDATE t /* 2 */ set a = 1.5 -- 3", "UPDATE t -- 4\n set a = .1e-3", true},
		{"(values ($$a$$))", "(values ($b$c$b$))", true},
		{"select 1", "select 1.0", false},
		{"select 1", "select -1", false},
		{"select 1", "select '1'", false},
		{"select $1", "select $2", false},
		{"select t1.a", "select t2.a", false},
		{`select "1"`, `select "2"`, false},
		{"select a/**/b", "select ab", false},
		{"select 1", "select \x00\x01", false},
		{"set a = 1", "set a = 2", false},
		{"do $$a$$", "do $$b$$", false},
		{"set a = 'b'\n'c'", "set a = 'b'/**/\n'c'", false},
	} {
		if a, b := scanOne(t, c.a), scanOne(t, c.b); bytes.Equal(a.Shape, b.Shape) != c.same {
			t.Errorf("%q has the shape %q, and %q has %q", c.a, a.Shape, c.b, b.Shape)
		}
	}
}

func TestHints(t *testing.T) {
	for text, want := range map[string]Hint{
		"/* ringside: key=42 */ select 1":            {Key: []byte("42")},
		"select /*RINGSIDE:Shard = s2*/ 1":           {Shard: []byte("s2")},
		"select 1 /* ringside: key='it''s a b' */;":  {Key: []byte("it's a b")},
		`begin /* ringside: key="a=""b" */ /* c */`:  {Key: []byte(`a="b`)},
		"begin /* ringside: key='' */":               {Key: []byte{}},
		"select '/* ringside: key=1 */'":             {},
		"select 1 /* not ringside: key=1 */ /**/":    {},
		"select 1 -- ringside: a remark of the file": {},
	} {
		got := scanOne(t, text).Hint
		if !bytes.Equal(got.Key, want.Key) || !bytes.Equal(got.Shard, want.Shard) || (got.Key == nil) != (want.Key == nil) {
			t.Errorf("%s: %+v, want %+v", text, got, want)
		}
	}
	all, err := scanAll(new(Scanner), "/* ringside: key=1 */ a; b; /* ringside: key=3 */ c")
	if err != nil || string(all[0].Hint.Key) != "1" || all[1].Hint.Key != nil || string(all[2].Hint.Key) != "3" {
		t.Errorf("three statements: %+v, %v", all, err)
	}
	for _, text := range []string{
		"a /* ringside: */", "a /* ringside: key */", "a /* ringside: key= */", "a /* ringside: vnode=1 */",
		"a /* ringside: key=1 shard=s1 */", "a /* ringside: key=1,2 */", "a /* ringside: key='b */",
		"a /* ringside: key='b'c */", "a /* ringside: shard='' */", "/* ringside: key=1 */ a /* ringside: key=2 */",
		"a; /* ringside: key=1 */", "/* ringside: key=1 */; a",
	} {
		if _, err := scanAll(new(Scanner), text); scanCode(err) != "42601" {
			t.Errorf("%s: %v", text, err)
		}
	}
}

const scanPointRead = `SELECT "users"."id", "users"."name" FROM "users" WHERE ("users"."id" = 42 AND kind = 'a') LIMIT 21;`

func TestScanningAllocatesNothing(t *testing.T) {
	text := []byte("/* ringside: key='a''b' */ " + scanPointRead)
	var scanner Scanner
	var s Scanned
	if n := testing.AllocsPerRun(100, func() { _, _ = scanner.Next(text, &s) }); n != 0 || len(s.Literals) != 3 {
		t.Errorf("%v allocations, %d literals", n, len(s.Literals))
	}
}

func BenchmarkScanner(b *testing.B) {
	text := []byte(scanPointRead)
	var scanner Scanner
	var s Scanned
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		_, _ = scanner.Next(text, &s)
	}
}
