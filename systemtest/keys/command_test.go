package keys

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// A result is how a command of the program ended.
type result struct {
	t              *testing.T
	args           []string
	code           int // -1: it was still running after waitLimit
	stdout, stderr string
}

// begin starts an operator's command, and returns the function that waits for its end.
func (c *cluster) begin(args ...string) (end func() result) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitLimit)
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, program(c.t), append(args, "--admin", c.asked.admin, "--timeout", "1m")...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "RINGSIDE_TOKEN="+token), &stdout, &stderr
	end = sync.OnceValue(func() result {
		defer cancel()
		_ = cmd.Wait() // the exit code says it
		return result{c.t, args, cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
	})
	c.t.Cleanup(func() { end() })
	must(c.t, cmd.Start())
	return end
}

func (c *cluster) run(args ...string) result {
	c.t.Helper()
	return c.begin(args...)()
}

// succeeds wants exit 0, and each text somewhere in the output.
func (r result) succeeds(texts ...string) result {
	r.t.Helper()
	return r.want(0, texts)
}

// fails wants exit 1, and each text somewhere in the output.
func (r result) fails(texts ...string) result {
	r.t.Helper()
	return r.want(1, texts)
}

func (r result) want(code int, texts []string) result {
	r.t.Helper()
	output := r.stdout + r.stderr
	if r.code != code {
		r.t.Fatalf("ringside %s: exit %d, want %d\n%s", strings.Join(r.args, " "), r.code, code, output)
	}
	for _, text := range texts {
		if !strings.Contains(output, text) {
			r.t.Errorf("ringside %s does not say %q:\n%s", strings.Join(r.args, " "), text, output)
		}
	}
	return r
}
