package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

func TestTiersAreReadFromTheSource(t *testing.T) {
	const refused = "move it into the Test function"
	for source, want := range map[string]string{
		`func TestA(t *T) { info.Size() }`:                           "[{TestA short true}]",
		`func TestA(t *T) { rig.Soak(t) }`:                           "[{TestA full true}]",
		`func TestA(t *T) { t.Parallel(); rig.Soak(t) }`:             "[{TestA full true}]",
		`func TestA(t *T) { check(); rig.Soak(t) }`:                  "[{TestA both true}]",
		`func TestA(t *T) { load(rig.Size[int](1, 9)) }`:             "[{TestA both true}]",
		`func TestA(t *T) { t.Run("", func(t *T) { rig.Soak(t) }) }`: "[{TestA both true}]",
		`func FuzzA(f *F) {}; func Example() {}`:                     "[{FuzzA short true} {Example short true}]",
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
	raced := []test{{"A", shortOnly, true}, {"B", fullOnly, true}, {"C", bothForms, false}}
	plain := append([]test{{"Small", shortOnly, true}, {"Search", shortOnly, false}}, raced...)
	for _, c := range []struct {
		tier         tier
		beforeFaults bool
		dir, want    string
	}{
		{standard, false, "cache", "cache: Small A; "},
		{standard, true, "cache", "cache: Small; "},
		{faults, false, "cache", "cache (race): A C; cache: Search; "},
		{soak, false, "cache", "cache (race): B C; "},
		{fast, false, "cache", "cache: Small Search A C; "},
		{standard, true, "systemtest/sql", "systemtest/sql: Small A; "},
		{faults, false, "systemtest/sql", "systemtest/sql: Search C; "},
		{soak, false, "systemtest/engine", "systemtest/engine (race): B C; "},
		{fast, false, "systemtest/sql", ""},
	} {
		got := ""
		for _, s := range divide(c.tier, c.dir, plain, raced, c.beforeFaults) {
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

// The two tiers of CI together run each short form in this repository once.
func TestCILeavesNoTestOut(t *testing.T) {
	rig.Slow(t)
	t.Chdir("../../..")
	runs := map[[2]string]int{}
	for _, each := range []tier{standard, faults} {
		suites, err := findSuites(each, []string{"./..."}, true)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range suites {
			for _, x := range s.tests {
				runs[[2]string{s.dir, x.name}]++
			}
		}
	}
	all, err := listTests([]string{"./..."})
	if err != nil || len(all) == 0 {
		t.Fatalf("found no tests: %v", err)
	}
	for dir, tests := range all {
		for _, x := range tests {
			if n := runs[[2]string{dir, x.name}]; n != 1 && x.forms != fullOnly {
				t.Errorf("%s of %s runs %d times", x.name, dir, n)
			}
		}
	}
}

func TestTheListedFilesAndTestsExist(t *testing.T) {
	t.Chdir("../../..")
	for _, listed := range []selection{basicSystemTests, faultTests} {
		for dir, names := range listed {
			files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
			rig.Must(t, err)
			var sources strings.Builder
			for _, file := range files {
				source, err := os.ReadFile(file)
				rig.Must(t, err)
				sources.Write(source)
			}
			for _, name := range names {
				isFile := slices.Contains(files, filepath.Join(dir, name+"_test.go"))
				if !isFile && !strings.Contains(sources.String(), "\nfunc "+name+"(") {
					t.Errorf("%s has no file or test %s", dir, name)
				}
			}
		}
	}
}

func TestATranscriptKeepsOnlyWhatExplainsAFailure(t *testing.T) {
	var verdicts []verdict
	out := newTranscript(func(v verdict) { verdicts = append(verdicts, v) })
	for _, c := range `=== RUN   TestA
    a_test.go:1: noise
NOT RUN TestD: it needs root
=== RUN   TestB/part
    b_test.go:1: got 1
=== NAME  TestA
    permit.go:1: held a permit for 2s
--- PASS: TestA (9.00s)
    --- PASS: TestA/part (1.00s)
--- FAIL: TestB (0.50s)
    --- FAIL: TestB/part (0.50s)
=== RUN   TestC
    c_test.go:1: before the crash
` {
		fmt.Fprintf(out, "%c", c)
	}
	const want = `NOT RUN TestD: it needs root
--- FAIL: TestB (0.50s)
=== RUN   TestB/part
    b_test.go:1: got 1
    --- FAIL: TestB/part (0.50s)
=== RUN   TestC
    c_test.go:1: before the crash
`
	if out.String() != want || fmt.Sprint(verdicts) != "[{TestA PASS 2000000000} {TestB FAIL 500000000}]" {
		t.Errorf("got %v and\n%s", verdicts, out)
	}
}

func TestAResumedRunHasWhatHasNotPassed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "soak.json")
	first, failure := newJournal(path, "old"), errors.New("exit status 1")
	a, b := verdict{test: "A", status: "PASS"}, verdict{test: "B", status: "PASS"}
	var suites []suite
	for _, r := range []result{
		{suite: suite{dir: "passed"}, verdicts: []verdict{a, b}},
		{suite: suite{dir: "unfinished"}, verdicts: []verdict{a}},
		{suite: suite{dir: "failed"}, verdicts: []verdict{a, {test: "B", status: "FAIL"}}, err: failure},
		{suite: suite{dir: "leaked"}, verdicts: []verdict{a, b}, err: failure},
	} {
		for _, v := range r.verdicts {
			first.testEnded(r.suite, v)
		}
		first.suiteEnded(r)
		suites = append(suites, suite{dir: r.suite.dir, tests: []test{{name: "A"}, {name: "B"}}})
	}
	var out strings.Builder
	second := newJournal(path, "new")
	left, err := second.resume(&out, suites)
	for _, s := range left {
		for _, x := range s.tests {
			fmt.Fprintf(&out, "%s/%s ", s, x.name)
		}
	}
	const want = "not run again: 4 tests that passed at old, which is NOT the present new\n" +
		"failed/B leaked/A leaked/B unfinished/B "
	if err != nil || out.String() != want || second.Seed != first.Seed {
		t.Errorf("%v, the seeds %s and %s:\n%s", err, first.Seed, second.Seed, &out)
	}
}
