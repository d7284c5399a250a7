package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// unraced reports whether a package's tests run without the race detector. They only compute, or only drive other
// processes, so it could find next to nothing, and would make them many times slower.
func unraced(dir string) bool {
	if dir == "systemtest/engine" {
		return false
	}
	for _, prefix := range []string{"systemtest", "examples", "ring", "loadtest/", "internal/local/real"} {
		if strings.HasPrefix(dir, prefix) && dir != "loadtest/page" {
			return true
		}
	}
	return slices.Contains([]string{
		"internal/lint", "resp", "shard", "shard/keyspace", "sidecar/config", "sidecar/topology", "sidecar/internal/balancer",
		"cmd/ringside", "cmd/ringside/internal/uninstall", "cmd/ringside/internal/schemacopy",
		"internal/local/childproc", "internal/local/localcluster", "internal/rig/runner",
		"internal/sql/syntax", "internal/sql/bind", "internal/sql/plan", "internal/sql/plan/scatter",
		"internal/sql/plan/copying", "internal/sql/plan/insert",
	}, dir)
}

// needsProcesses reports whether the fast tier can leave a package out without building it.
func needsProcesses(dir string) bool {
	return strings.HasPrefix(dir, "systemtest") && dir != "systemtest/history" || dir == "examples" ||
		strings.HasPrefix(dir, "internal/local/real") // the rig stands on these, so their tests cannot ask it for the tier
}

// A suite is one test binary, and the tests to run in it.
type suite struct {
	dir   string // of the package, from the module's root
	race  bool
	tests []test
}

func (s suite) String() string {
	if s.race {
		return s.dir + " (race)"
	}
	return s.dir
}

// size estimates how long a suite takes. A test of the real binary takes about as long as ten others.
func (s suite) size() int {
	if strings.HasPrefix(s.dir, "systemtest") || s.dir == "examples" {
		return 10 * len(s.tests)
	}
	return len(s.tests)
}

// findSuites returns the suites of a tier. The largest come first, so that no long one starts last.
func findSuites(t tier, patterns []string, beforeFaults bool) ([]suite, error) {
	plain, err := listTests(patterns)
	if err != nil {
		return nil, err
	}
	raced, err := listTests(append([]string{"-tags=race"}, patterns...))
	if err != nil {
		return nil, err
	}
	var suites []suite
	for dir := range plain {
		suites = append(suites, divide(t, dir, plain[dir], raced[dir], beforeFaults)...)
	}
	slices.SortFunc(suites, func(a, b suite) int {
		return cmp.Or(cmp.Compare(b.size(), a.size()), cmp.Compare(a.String(), b.String()))
	})
	return suites, nil
}

// divide returns a package's suites, given its tests without and with the build tag race. Tests that a build constraint
// keeps from the detector get a binary of their own.
func divide(t tier, dir string, plain, raced []test, beforeFaults bool) (suites []suite) {
	if t == fast && needsProcesses(dir) {
		return nil
	}
	// The soak tests of membership are its raced tests with many more sidecars, and take minutes under the detector.
	if t == fast || unraced(dir) || t == soak && dir == "membership" {
		raced = nil
	}
	if t != standard || beforeFaults {
		plain = without(plain, func(x test) bool { return slices.Contains(raced, x) })
	}
	switch t {
	case standard:
		raced = nil
		plain = without(plain, func(x test) bool { return !x.basic })
	case faults:
		plain = without(plain, func(x test) bool { return x.basic })
	}
	for _, s := range []suite{{dir, true, raced}, {dir, false, plain}} {
		s.tests = without(s.tests, func(x test) bool { return !x.hasFormFor(t) })
		if len(s.tests) > 0 {
			suites = append(suites, s)
		}
	}
	return suites
}

func without(tests []test, unwanted func(test) bool) []test {
	return slices.DeleteFunc(slices.Clone(tests), unwanted)
}

// listTests returns the tests of the packages that go list finds with these arguments, by directory.
func listTests(args []string) (map[string][]test, error) {
	cmd := exec.Command("go", append([]string{"list", "-find", "-json=ImportPath,TestGoFiles,XTestGoFiles"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	all := map[string][]test{}
	for packages := json.NewDecoder(strings.NewReader(string(out))); packages.More(); {
		var p struct {
			ImportPath                string
			TestGoFiles, XTestGoFiles []string
		}
		if err := packages.Decode(&p); err != nil {
			return nil, err
		}
		dir := filepath.Clean("." + strings.TrimPrefix(p.ImportPath, module))
		for _, name := range slices.Concat(p.TestGoFiles, p.XTestGoFiles) {
			source, err := os.ReadFile(filepath.Join(dir, name))
			if err != nil {
				return nil, err
			}
			tests, err := parseTests(filepath.Join(dir, name), source)
			if err != nil {
				return nil, err
			}
			all[dir] = append(all[dir], tests...)
		}
	}
	return all, nil
}
