package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"ringside/internal/rig/internal/slots"
)

type result struct {
	suite    suite
	output   string
	verdicts []verdict
	err      error
	elapsed  time.Duration // with the waits for permits
	cpu      time.Duration // of the binary and its children, without the run's shared servers
}

func (r result) print(w io.Writer, verbose bool) {
	status := "ok  "
	if r.err != nil {
		status = "FAIL"
	}
	if r.err != nil || verbose {
		fmt.Fprint(w, r.output)
	}
	fmt.Fprintf(w, "%s %-46s %6.1f s %6.1f CPU-s\n", status, r.suite, r.elapsed.Seconds(), r.cpu.Seconds())
}

// failure matches the line that names a failure, and the three lines after it.
var failure = regexp.MustCompile(`(?m)^( *--- FAIL: |panic: |fatal error: |WARNING: DATA RACE|FAIL ).*(\n.*){0,3}`)

// notRun matches the line of a test that this machine cannot run.
var notRun = regexp.MustCompile(`(?m)^` + slots.NotRunPrefix + `.*`)

// summarize repeats the failures and names the tests that could not run, since a reader of a long log sees its end. It
// returns an error if there is a failure.
func summarize(w io.Writer, results []result, elapsed time.Duration) error {
	failed := 0
	for _, r := range results {
		for _, line := range notRun.FindAllString(r.output, -1) {
			fmt.Fprintf(w, "%s: %s\n", r.suite, line)
		}
		if r.err == nil {
			continue
		}
		failed++
		fmt.Fprintf(w, "\n%s: %v\n", r.suite, r.err)
		for _, lines := range failure.FindAllString(r.output, 10) {
			fmt.Fprintf(w, "%.800s\n", lines)
		}
	}
	fmt.Fprintf(w, "\n%.0f s, %.0f CPU-s\n", elapsed.Seconds(), childrenCPU().Seconds())
	fmt.Fprintf(w, "packages: %d passed, %d failed\n", len(results)-failed, failed)
	if failed > 0 {
		return errors.New("tests have failed")
	}
	return nil
}

// childrenCPU is the processor time of the child processes that have ended, and of theirs.
func childrenCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage) // only a wrong argument fails
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// reportTimes writes each test's time to a file, the slowest first, and prints the first ten.
func reportTimes(w io.Writer, path string, results []result) error {
	var all []verdict
	for _, r := range results {
		for _, v := range r.verdicts {
			v.test = r.suite.String() + " " + v.test
			all = append(all, v)
		}
	}
	slices.SortStableFunc(all, func(a, b verdict) int { return cmp.Compare(b.elapsed, a.elapsed) })
	var lines []string
	for _, v := range all {
		lines = append(lines, fmt.Sprintf("%7.2f s %s %s\n", v.elapsed.Seconds(), v.status, v.test))
	}
	slowest := lines[:min(10, len(lines))]
	fmt.Fprintf(w, "\nthe slowest of the %d tests in %s:\n%s", len(lines), path, strings.Join(slowest, ""))
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(strings.Join(lines, "")), 0o644))
}
