package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"syscall"
	"time"

	"ringside/internal/rig/internal/slots"
)

type result struct {
	suite   suite
	output  string
	err     error
	elapsed time.Duration // with the waits for permits
	cpu     time.Duration // of the binary and its children; the run's shared servers count only in the total
}

func (r result) print(w io.Writer, verbose bool) {
	verdict := "ok  "
	if r.err != nil {
		verdict = "FAIL"
	}
	if r.err != nil || verbose {
		fmt.Fprint(w, r.output)
	}
	fmt.Fprintf(w, "%s %-46s %6.1f s %6.1f CPU-s\n", verdict, r.suite, r.elapsed.Seconds(), r.cpu.Seconds())
}

// failure matches the line that names a failure, and the two lines after it.
var failure = regexp.MustCompile(`(?m)^( *--- FAIL: |panic: |fatal error: |WARNING: DATA RACE|FAIL ).*(\n.*){0,2}`)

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
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage); err != nil {
		return err
	}
	fmt.Fprintf(w, "\n%.0f s, %d CPU-s\n", elapsed.Seconds(), usage.Utime.Sec+usage.Stime.Sec)
	fmt.Fprintf(w, "packages: %d passed, %d failed\n", len(results)-failed, failed)
	if failed > 0 {
		return errors.New("tests have failed")
	}
	return nil
}
