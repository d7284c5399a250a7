package compat

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// waitLimit bounds every wait. Only a failing test reaches it, however busy the machine is.
const waitLimit = 2 * time.Minute

// A result is how a command of the program ended.
type result struct {
	code           int
	stdout, stderr string
}

// run runs the program to its end, with env added to its environment.
func (b *build) run(t *testing.T, env []string, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), &stdout, &stderr
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); ctx.Err() != nil || err != nil && !exited {
		t.Fatalf("%s build, %q: %v\n%s", b.version, args, errors.Join(err, ctx.Err()), &stderr)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// mustRun returns the standard output of a command that has to succeed.
func (b *build) mustRun(t *testing.T, env []string, args ...string) string {
	t.Helper()
	r := b.run(t, env, args...)
	if r.code != 0 {
		t.Fatalf("%s build, %q: exit %d\n%s%s", b.version, args, r.code, r.stdout, r.stderr)
	}
	return r.stdout
}
