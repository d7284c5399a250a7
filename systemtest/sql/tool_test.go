package sql

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// A tool says how a program is run. The zero value runs it in the package's folder, without input.
type tool struct {
	dir   string
	env   []string
	input string
}

// An outcome is how a program ended.
type outcome struct {
	command        []string
	code           int // -1: it did not start, or did not end within waitLimit
	stdout, stderr string
}

// run runs a program to its end. The program gets none of libpq's variables from the test's environment, which could
// lead it to another server. Any goroutine may call it.
func (o tool) run(t testing.TB, command ...string) outcome {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PG") })
	cmd.Dir, cmd.Env = o.dir, slices.Concat(inherited, []string{"LC_ALL=C.UTF-8"}, o.env)
	var stdout, stderr strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(o.input), &stdout, &stderr
	cmd.WaitDelay = 5 * time.Second // the program's own children may hold its output
	if err := cmd.Run(); cmd.ProcessState.ExitCode() < 0 {
		fmt.Fprint(&stderr, err)
	}
	return outcome{command, cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

func (o outcome) err() error {
	if o.code == 0 {
		return nil
	}
	return fmt.Errorf("%q: exit %d\n%s%s", o.command, o.code, o.stdout, o.stderr)
}

// succeeded returns the standard output, and fails the test unless the exit code is 0.
func (o outcome) succeeded(t testing.TB) string {
	t.Helper()
	must(t, o.err())
	return o.stdout
}

// postgresTool returns the path of psql, pgbench or pg_dump in the servers' version.
func (c *cluster) postgresTool(name string) string {
	c.Helper()
	return c.shards[0].Program(c, name)
}
