package syntax

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant"
	"github.com/sqlc-dev/oliphant/ast"
)

// FuzzScanner compares the scanner with the parser, on whole texts and on the pieces that would be sent to a server.
func FuzzScanner(f *testing.F) {
	for _, marked := range scanSplits {
		f.Add(strings.ReplaceAll(marked, "|", ";"))
	}
	f.Add("select 1., .5e-3, 1_0, 0x_f, 0b1, a[1:2], t.* /* ringside: key='a' */")
	f.Fuzz(func(t *testing.T, text string) {
		if escaped, err := scanAll(&Scanner{Backslashes: true}, text); err == nil {
			for _, s := range escaped {
				if len(s.parserText()) != len(s.Text) {
					t.Fatalf("%q is given to the parser as %q", s.Text, s.parserText())
				}
			}
		}
		all, err := scanAll(new(Scanner), text)
		if err != nil || !utf8.ValidString(text) || strings.Contains(text, "\x00") {
			return
		}
		for i := range all {
			s := &all[i]
			if again := scanOne(t, string(s.Text)); !bytes.Equal(again.Shape, s.Shape) {
				t.Fatalf("%q has the shape %q alone, and %q in %q", s.Text, again.Shape, s.Shape, text)
			}
			if tree, err := oliphant.Parse(string(s.Text)); err == nil {
				if len(tree.Stmts) != 1 {
					t.Fatalf("%q is %d statements", s.Text, len(tree.Stmts))
				}
				scanCompareLiterals(t, s)
			}
		}
		if tree, err := oliphant.Parse(text); err == nil && len(tree.Stmts) != len(all) {
			t.Fatalf("%q is %d statements, not %d", text, len(tree.Stmts), len(all))
		}
	})
}

// scanCompareLiterals fails unless the parser's lexer finds the same literals, and its parser the same strings.
func scanCompareLiterals(t *testing.T, s *Scanned) {
	scan, err := oliphant.Scan(string(s.Text))
	if err != nil {
		t.Fatal(err)
	}
	constants := []ast.Token{
		ast.Token_ICONST, ast.Token_FCONST, ast.Token_SCONST, ast.Token_USCONST, ast.Token_BCONST, ast.Token_XCONST,
	}
	tokens := slices.DeleteFunc(scan.Tokens, func(k *ast.ScanToken) bool { return !slices.Contains(constants, k.Token) })
	if !slices.EqualFunc(tokens, s.Literals, func(k *ast.ScanToken, l Literal) bool {
		return k.Start == l.Start || k.Start == l.Start+1 && l.Kind == NationalStringLiteral
	}) {
		t.Fatalf("%q has the literals %v, not %v", s.Text, tokens, s.Literals)
	}
	for i, l := range s.Literals {
		got, ok := AppendString(nil, s.LiteralText(int32(i)), l.Kind)
		if !ok {
			continue
		}
		tree, err := oliphant.Parse("select " + string(s.LiteralText(int32(i))))
		if err != nil {
			t.Fatal(err)
		}
		target := tree.Stmts[0].Stmt.GetSelectStmt().TargetList[0].GetResTarget()
		if want := target.Val.GetAConst().GetSval().GetSval(); string(got) != want {
			t.Fatalf("%s is %q, not %q", s.LiteralText(int32(i)), want, got)
		}
	}
}

// scanNest is a statement that repeats two of its parts.
type scanNest struct{ head, before, core, after string }

func (n scanNest) text(times int) string {
	return n.head + strings.Repeat(n.before, times) + n.core + strings.Repeat(n.after, times)
}

// scanExponential are nests for which the parser's time doubles with each level.
var scanExponential = []scanNest{
	{"select ", "((select ", "1", ")+1)"},
	{"select ", "((values (", "1", "))+1)"},
	{"select ", "1 in ((select ", "1", "),2)"},
	{"select ", "1 = any((select ", "1", ")||a)"},
	{"select * from ", "((select * from ", "t", ") a join b on true)"},
	{"select ", "(/**/(WITH a as (select ", "1", ") table a)+1)"},
	{"select ", "((select ", "syntax error here", "))"},
	{"select ", "substring(", "a", ",1)"},
	{"select ", "overlay(", "a", ",b,1)"},
	{"select ", "json_object(", "a", ")"},
}

// scanQuadratic are nests for which the parser's time grows with the square of their length.
var scanQuadratic = []scanNest{
	{"select ", "substring(a,1),", "1", ""},
	{"select ", "((select 1)+1),", "1", ""},
	{"select 1 ", "+-", "1", ""},
	{"select 1 ", "+/**/", "1", ""},
}

// scanRecursive are nests for which the parser's stack or the tree grows with each level.
var scanRecursive = []scanNest{
	{"select ", "(", "1", ")"},
	{"select array", "[", "1", "]"},
	{"select ", "not ", "a", ""},
	{"select ", "- ", "a", ""},
	{"select ", "t.and+", "a", ""},
	{"select a", "", "", "::int"},
	{"select ", "case when a and ", "b", " then 1 end"},
	{"select ", "a between b and not ", "c", ""},
	{"select 1,2", "", "", " union select 1,2"},
	{"select from t", " join t", "", " on a and b"},
	{"select from t", "", "", " join t on a or b"},
	{"", "with a as (", "select", ") select"},
	{"", "create procedure p() begin atomic ; ", "select", "; end"},
}

func TestNestingGuardRefusesWhatWouldStallTheParser(t *testing.T) {
	for times, nests := range map[int][]scanNest{20: scanExponential, 10_000: scanQuadratic, 40_000: scanRecursive} {
		for _, n := range nests {
			if _, err := scanAll(new(Scanner), n.text(times)); scanCode(err) != "54001" {
				t.Errorf("%d times %q: %v", times, n, err)
			}
		}
	}
}

func TestNestingGuardPassesWhatApplicationsSend(t *testing.T) {
	for n, times := range map[scanNest]int{
		{"select from t where ", "(", `"t"."a" = 1`, ` OR "t"."a" = 2)`}:                    1000,
		{"select from t where ", `("t"."a" = 1 AND "t"."b" = 2) OR `, "false", ""}:          20_000,
		{"update t set a = CASE ", `WHEN ("t"."id" = 1) THEN 'a' `, "END", ""}:              20_000,
		{"insert into t values ", "(1, 'a'::text, now()), ", "(1)", ""}:                     20_000,
		{"insert into t values ", "((select id from u where a = 1), 'a'), ", "(1)", ""}:     2000,
		{"select from t where a in ((select 1)", "", "", " union (select a, b from t)"}:     2000,
		{"select from ", "(", "(select a from t)", " union (select a from t where b = 1))"}: 100,
		{"select from t where ", "(a in (select a from t where ", "true", "))"}:             100,
		{"select ", "((select ", "1", ")+1)"}:                                               8,
		{"select ", "substring(", "a", ", 1)"}:                                              8,
	} {
		if _, err := scanAll(new(Scanner), n.text(times)); err != nil {
			t.Errorf("%d times %q: %v", times, n, err)
		}
	}
}

// FuzzNesting checks that Analyze stays within bounds on what the guard passes. It counts the bytes allocated, which
// grow with the time taken but not with the load of the machine. The fuzzer itself fails an input after 10 s.
func FuzzNesting(f *testing.F) {
	for _, n := range slices.Concat(scanExponential, scanQuadratic, scanRecursive) {
		f.Add(n.head, n.before, n.core, n.after, uint16(6))
	}
	f.Add("", "with a as (update t set (a,b,c,d) = (", "select", ")) select", uint16(20))
	f.Fuzz(func(t *testing.T, head, before, core, after string, times uint16) {
		n := scanNest{head, before, core, after}
		text := n.text(min(int(times), 1<<18/(len(before)+len(after)+1)))
		var s Scanned
		if _, err := new(Scanner).Next([]byte(text), &s); err != nil {
			return
		}
		var start, end runtime.MemStats
		runtime.ReadMemStats(&start)
		_, _, _ = s.Tree()
		runtime.ReadMemStats(&end)
		if used := end.TotalAlloc - start.TotalAlloc; used > uint64(1024*(freeWork+len(text))) {
			t.Fatalf("%d times %q: %d bytes for a text of %d", times, n, used, len(text))
		}
	})
}
