package main

import (
	"bytes"
	"regexp"
	"strings"
	"time"

	"ringside/internal/rig/internal/slots"
)

// A verdict is how a top-level test has ended.
type verdict struct {
	test    string
	status  string        // PASS, FAIL or SKIP
	elapsed time.Duration // for a test with permits, how long it has held them
}

var (
	switchLine  = regexp.MustCompile(`^=== (?:RUN|PAUSE|CONT|NAME) +([^/\s]*)`)
	verdictLine = regexp.MustCompile(`^( *)--- (PASS|FAIL|SKIP): ([^/\s]+)\S* \((\S+)\)`)
	permitLine  = regexp.MustCompile(`^ +\S+: ` + slots.HeldPrefix + `(\S+)`)
)

// A transcript reads what a test binary prints with -test.v. It drops the logs of tests that pass.
type transcript struct {
	ended func(verdict)

	partial []byte              // a line without its end
	kept    strings.Builder     // failures, and lines that belong to no test
	running map[string]*testLog // by the top-level test
	current *testLog            // of the test that prints; nil: none
	heading string              // names the subtest that prints; empty once it is in the log
}

type testLog struct {
	text strings.Builder
	held time.Duration
}

func newTranscript(ended func(verdict)) *transcript {
	return &transcript{ended: ended, running: map[string]*testLog{}}
}

func (t *transcript) Write(p []byte) (int, error) {
	t.partial = append(t.partial, p...)
	complete := bytes.LastIndexByte(t.partial, '\n') + 1
	for line := range strings.Lines(string(t.partial[:complete])) {
		t.read(line)
	}
	t.partial = t.partial[complete:]
	return len(p), nil
}

func (t *transcript) read(line string) {
	if m := switchLine.FindStringSubmatch(line); m != nil {
		t.current, t.heading = t.logOf(m[1]), line
		return
	}
	if m := verdictLine.FindStringSubmatch(line); m != nil {
		indent, status, test := m[1], m[2], m[3]
		if status == "FAIL" {
			t.kept.WriteString(line)
		}
		if indent == "" {
			elapsed, _ := time.ParseDuration(m[4]) // package testing has printed it
			t.end(verdict{test, status, elapsed})
		}
		return
	}
	if t.current == nil || !strings.HasPrefix(line, " ") {
		t.kept.WriteString(line)
		return
	}
	if m := permitLine.FindStringSubmatch(line); m != nil {
		held, _ := time.ParseDuration(m[1]) // the rig has printed it
		t.current.held += held
		return
	}
	t.current.text.WriteString(t.heading + line)
	t.heading = ""
}

func (t *transcript) logOf(test string) *testLog {
	if t.running[test] == nil {
		t.running[test] = &testLog{}
	}
	return t.running[test]
}

func (t *transcript) end(v verdict) {
	log := t.logOf(v.test)
	delete(t.running, v.test)
	t.current = nil
	if v.status == "FAIL" {
		t.kept.WriteString(log.text.String())
	}
	if log.held > 0 {
		v.elapsed = log.held
	}
	t.ended(v)
}

// String also has the logs of the tests that a crash has interrupted.
func (t *transcript) String() string {
	text := t.kept.String()
	for _, log := range t.running {
		text += log.text.String()
	}
	return text + string(t.partial)
}
