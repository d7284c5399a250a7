package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestTiersAreReadFromTheSource(t *testing.T) {
	const refused = "move it into the Test function"
	for source, want := range map[string]string{
		`func TestA(t *T) { info.Size() }`:                           "[{TestA test}]",
		`func TestA(t *T) { rig.Soak(t) }`:                           "[{TestA soak}]",
		`func TestA(t *T) { t.Parallel(); rig.Soak(t) }`:             "[{TestA soak}]",
		`func TestA(t *T) { check(); rig.Soak(t) }`:                  "[{TestA test+soak}]",
		`func TestA(t *T) { load(rig.Size[int](1, 9)) }`:             "[{TestA test+soak}]",
		`func TestA(t *T) { t.Run("", func(t *T) { rig.Soak(t) }) }`: "[{TestA test+soak}]",
		`func FuzzA(f *F) {}; func Example() {}`:                     "[{FuzzA test} {Example test}]",
		`func TestMain(m *M) {}; func Tested() {}`:                   "[]",
		`func helper(t *T) { rig.Soak(t) }`:                          refused,
		`var rows = rig.Size(1, 9)`:                                  refused,
	} {
		if got := fmt.Sprint(parseTests("a_test.go", []byte("package a; "+source))); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestEachTestRunsOnceInItsTier(t *testing.T) {
	raced := []test{{"A", standard}, {"B", soak}, {"C", both}}
	plain := append([]test{{"Search", standard}}, raced...)
	for _, c := range []struct {
		tier      tier
		dir, want string
	}{
		{standard, "cache", "cache (race): A C; cache: Search; "},
		{soak, "cache", "cache (race): B C; "},
		{fast, "cache", "cache: Search A C; "},
		{standard, "systemtest/sql", "systemtest/sql: Search A C; "},
		{soak, "systemtest/engine", "systemtest/engine (race): B C; "},
		{fast, "systemtest/sql", ""},
	} {
		got := ""
		for _, s := range divide(c.tier, c.dir, plain, raced) {
			got += s.String() + ":"
			for _, x := range s.tests {
				got += " " + x.name
			}
			got += "; "
		}
		if got != c.want {
			t.Errorf("%s of %s: got %q, want %q", c.tier, c.dir, got, c.want)
		}
	}
}

func TestFlagsAreThoseOfGoTest(t *testing.T) {
	for args, want := range map[string]string{
		"-count=1":                "[./...] [-test.count=1]",
		"./ring ./resp -run X -v": "[./ring ./resp] [-test.run X -test.v]",
	} {
		if got := fmt.Sprint(splitArgs(strings.Fields(args))); got != want {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestAFailedPackageFailsTheRun(t *testing.T) {
	const said = "--- FAIL: TestA (0.00s)\n    a_test.go:1: got 1"
	var out strings.Builder
	err := summarize(&out, []result{{}, {output: "noise\n" + said, err: errors.New("exit status 1")}}, 0)
	if err == nil || !strings.Contains(out.String(), said) || !strings.HasSuffix(out.String(), "1 passed, 1 failed\n") {
		t.Errorf("%v:\n%s", err, &out)
	}
}

func TestTheSummaryNamesTestsThatCouldNotRun(t *testing.T) {
	const said = "NOT RUN TestA: it needs root\n"
	var out strings.Builder
	err := summarize(&out, []result{{suite: suite{dir: "network"}, output: "noise\n" + said + "PASS\n"}}, 0)
	if err != nil || !strings.HasPrefix(out.String(), "network: "+said) {
		t.Errorf("%v:\n%s", err, &out)
	}
}
