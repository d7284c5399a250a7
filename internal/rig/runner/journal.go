package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"ringside/internal/rig/internal/slots"
)

// A journal records the tests of a soak run as they end, so that another run can resume it. The resumed run has the
// same seed, since a new one could hide a failure.
type journal struct {
	Seed   string
	Passed map[string]map[string]string // the revision, by suite and test
	Failed map[string]bool              // by suite

	path     string // empty: the run cannot be resumed
	revision string // of the present tree; ends with + if it has uncommitted changes

	mu  sync.Mutex // guards Passed, Failed and err while tests run
	err error      // of the last save
}

func newJournal(path, revision string) *journal {
	return &journal{
		Seed:   cmp.Or(os.Getenv(slots.SoakVar), strconv.Itoa(2+rand.IntN(1_000_000))), // CI has seed 1
		Passed: map[string]map[string]string{}, Failed: map[string]bool{},
		path: path, revision: cmp.Or(revision, "unknown+"),
	}
}

// resume returns what the recorded run has left of the suites, the failed ones first. It reports what it leaves out.
func (j *journal) resume(w io.Writer, suites []suite) ([]suite, error) {
	text, err := os.ReadFile(j.path)
	if err == nil {
		err = json.Unmarshal(text, j)
	}
	if err != nil {
		return nil, fmt.Errorf("there is no run to resume: %w", err)
	}
	var failed, others []suite
	skipped := map[string]int{}
	for _, s := range suites {
		s.tests = slices.DeleteFunc(slices.Clone(s.tests), func(x test) bool {
			revision, passed := j.Passed[s.String()][x.name]
			if passed {
				skipped[revision]++
			}
			return passed
		})
		switch {
		case len(s.tests) == 0:
		case j.Failed[s.String()]:
			failed = append(failed, s)
		default:
			others = append(others, s)
		}
	}
	for _, revision := range slices.Sorted(maps.Keys(skipped)) {
		fmt.Fprintf(w, "not run again: %d tests that passed at %s, %s\n", skipped[revision], revision, j.compare(revision))
	}
	return append(failed, others...), nil
}

func (j *journal) compare(revision string) string {
	switch {
	case revision != j.revision:
		return "which is NOT the present " + j.revision
	case strings.HasSuffix(revision, "+"):
		return "whose uncommitted changes may have differed"
	}
	return "the present commit"
}

func (j *journal) testEnded(s suite, v verdict) {
	j.update(func() {
		switch v.status {
		case "FAIL":
			j.Failed[s.String()] = true
		case "PASS":
			if j.Passed[s.String()] == nil {
				j.Passed[s.String()] = map[string]string{}
			}
			j.Passed[s.String()][v.test] = j.revision
		}
	})
}

// suiteEnded takes a suite's passes back if it has failed outside its tests, as by a leak: any test may be the cause.
func (j *journal) suiteEnded(r result) {
	testFailed := slices.ContainsFunc(r.verdicts, func(v verdict) bool { return v.status == "FAIL" })
	failedOutside := !testFailed || strings.Contains(r.output, slots.FailedAround)
	j.update(func() {
		j.Failed[r.suite.String()] = r.err != nil
		if r.err != nil && failedOutside {
			for _, v := range r.verdicts {
				delete(j.Passed[r.suite.String()], v.test)
			}
		}
	})
}

func (j *journal) update(change func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	change()
	j.err = j.save()
}

// save replaces the file in one step, since the run may be killed at any time.
func (j *journal) save() error {
	if j.path == "" {
		return nil
	}
	text, err := json.MarshalIndent(j, "", "\t")
	err = errors.Join(err, os.MkdirAll(filepath.Dir(j.path), 0o755), os.WriteFile(j.path+".new", text, 0o644))
	if err != nil {
		return err
	}
	return os.Rename(j.path+".new", j.path)
}
