package rig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A Command says how a program is run. The zero value runs it in the package's directory, without input.
type Command struct {
	Dir     string
	Env     []string // beyond the test's own
	Input   string
	Timeout time.Duration // 0: Limit without any output, and five times Limit in all
}

// Run runs a program to its end. Any goroutine may call it.
func (c Command) Run(t testing.TB, args ...string) Result { return c.Begin(t, args...)() }

// Begin starts a program, and returns the function that waits for its end. The program inherits none of libpq's
// variables, which could lead it to another server.
func (c Command) Begin(t testing.TB, args ...string) (wait func() Result) {
	ctx, progress, stop := watch(t.Context(), cmp.Or(c.Timeout, Limit), cmp.Or(c.Timeout, 5*Limit))
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PG") })
	cmd.Dir, cmd.Env = c.Dir, slices.Concat(inherited, []string{"LC_ALL=C.UTF-8"}, c.Env)
	var stdout, stderr strings.Builder
	cmd.Stdin = strings.NewReader(c.Input)
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&stdout, progress), io.MultiWriter(&stderr, progress)
	cmd.WaitDelay = 5 * time.Second // the program's own children may hold its output
	started := cmd.Start()
	wait = sync.OnceValue(func() Result {
		defer stop()
		if err := cmp.Or(started, cmd.Wait()); cmd.ProcessState.ExitCode() < 0 {
			fmt.Fprint(&stderr, errors.Join(err, context.Cause(ctx)))
		}
		return Result{t, args, cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
	})
	t.Cleanup(func() { wait() })
	return wait
}

// A Result is how a program ended.
type Result struct {
	t    testing.TB
	args []string

	Code           int // -1: the program did not start, or was killed
	Stdout, Stderr string
}

func (r Result) String() string {
	return fmt.Sprintf("%q: exit %d\n%s%s", r.args, r.Code, r.Stdout, r.Stderr)
}

// Err is nil for exit 0.
func (r Result) Err() error {
	if r.Code == 0 {
		return nil
	}
	return fmt.Errorf("%v", r)
}

// Succeeds fails the test unless the exit code is 0 and the output has each text.
func (r Result) Succeeds(texts ...string) Result {
	r.t.Helper()
	return r.want(0, texts)
}

// Fails fails the test unless the exit code is 1 and the output has each text.
func (r Result) Fails(texts ...string) Result {
	r.t.Helper()
	return r.want(1, texts)
}

func (r Result) want(code int, texts []string) Result {
	r.t.Helper()
	if r.Code != code || !ContainsAll(r.Stdout+r.Stderr, texts...) {
		r.t.Fatalf("want exit %d and %q of %v", code, texts, r)
	}
	return r
}

// ContainsAll reports whether text has each of the parts.
func ContainsAll(text string, parts ...string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// Decode reads the JSON of a page or a command.
func Decode[T any](t testing.TB, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("not the expected JSON (%v): %.300s", err, text)
	}
	return value
}
