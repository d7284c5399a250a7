package examples

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// TestExamples runs every example against one cluster, each with the command that its README names, or that command's own steps where it would
// write into the sources.
func TestExamples(t *testing.T) {
	t.Parallel()
	program := rig.Program(t)
	c := rig.StartDemo(t, func(o *localcluster.Options) {
		o.Rows = 6000
		o.Endpoint = &localcluster.Endpoint{} // as in the demo, so that the sidecars have every metric
		o.Config += "view_ttl: 500ms\n"       // changes take less time
	}).Cluster
	environment := []string{
		"RINGSIDE=" + c.Sidecars[0].Redis, "RINGSIDE_ADMIN=" + c.Sidecars[0].Admin, "RINGSIDE_TOKEN=" + c.Token,
		"RINGSIDE_SPARE=" + c.Spares[0].Addr(), "RINGSIDE_PROGRAM=" + program, "RINGSIDE_DEMO=" + c.Dir,
	}
	t.Run("configurations", func(t *testing.T) { checkConfigurations(t, program) })
	t.Run("systemd", func(t *testing.T) { checkUnit(t, program) })
	t.Run("goredis", func(t *testing.T) {
		said(t, run(t, ".", environment, rig.Build(t, "example-goredis", "goredis")),
			"user:1001 is user 1001, id 1001\n", "now she is Ada, with 42 visits\n", "MGET: session 1001, a row of ", ", and <nil> for a row",
			"an error: BADROW column \"shoe_size\": the table has no such column\n")
	})
	t.Run("node", func(t *testing.T) {
		rig.Soak(t)
		dir := copied(t, "node")
		run(t, dir, environment, "npm", "run", "--silent", "prestart")
		said(t, run(t, dir, environment, "node", "main.mjs"),
			"user:1002 is user 1002, id 1002\n", "now she is Grace, with 42 visits\n", "MGET: session 1002, and null for a row",
			"an error: BADROW column \"shoe_size\": the table has no such column\n")
	})
	t.Run("python", func(t *testing.T) {
		rig.Soak(t)
		python := rig.Interpreter(t, "python3", "-c", "import redis")
		said(t, run(t, ".", environment, python, "python/main.py"),
			"user:1003 is user 1003, id 1003\n", "now she is Margaret, with 42 visits\n", "MGET: session 1003, and None for a row",
			"an error: BADROW column \"shoe_size\": the table has no such column\n")
	})
	t.Run("shell", func(t *testing.T) {
		said(t, run(t, ".", environment, "shell/run.sh"),
			`"id":1004,"name":"user 1004"`, "> HINCRBY user:1004 visits 1\n42\n", "> MGET session:jkl user:999999999\n1004\n\n",
			"\nshard_key\n1004\n", "BADROW column \"shoe_size\": the table has no such column\n")
	})
	t.Run("attach-table", func(t *testing.T) {
		said(t, run(t, ".", append(pids(c), environment...), "attach-table/run.sh"),
			`{"id":7,"name":"product 7","cents":700}`, "table products is attached on s1, s2\n0\n", `{"id":7,"name":"product 7","cents":650,"ringside_vnode":`)
	})
	t.Run("hot-tenant", func(t *testing.T) {
		rig.Soak(t)
		said(t, run(t, ".", environment, "hot-tenant/run.sh"), "tenant7 is on s", "tenant7 is on s", "acknowledged: ")
	})
	t.Run("addcache", func(t *testing.T) {
		rig.Soak(t)
		out := run(t, ".", environment, rig.Build(t, "example-addcache", "addcache"))
		said(t, out, "adding spare, "+c.Spares[0].Addr()+"\n", "spare is active and owns 2")
		// The very first second may still count what was cold before.
		if _, rest, _ := strings.Cut(out, "\n      1 "); strings.Count(rest, "%") < 6 || strings.Contains(rest, "   0.00%") {
			t.Errorf("the hit ratio was lost:\n%s", out)
		}
	})
	t.Run("metrics", func(t *testing.T) { checkMetrics(t, c) })
	t.Run("promtool", func(t *testing.T) {
		rig.Soak(t)
		checkQueries(t)
	})
}

// pids are those of the sidecars, for examples that send them signals.
func pids(c *localcluster.Cluster) []string {
	var all []string
	for _, s := range c.Sidecars {
		all = append(all, strconv.Itoa(s.PID()))
	}
	return []string{"RINGSIDE_PIDS=" + strings.Join(all, " "), "PATH=" + c.Shards[0].Programs() + string(filepath.ListSeparator) + os.Getenv("PATH")}
}

// copied copies an example into a folder of its own, for what would write beside it.
func copied(t *testing.T, example string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(example)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// run runs a program in dir, which must end with status 0, and returns what it printed.
func run(t *testing.T, dir string, environment []string, name string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), environment...)
	cmd.WaitDelay = 5 * time.Second // npm's own children may hold its output
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		t.Fatalf("%v: scripts/setup clients metrics installs it", err)
	}
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// said fails unless all that is in what was printed, in that order.
func said(t *testing.T, printed string, want ...string) {
	t.Helper()
	rest := printed
	for _, w := range want {
		_, after, ok := strings.Cut(rest, w)
		if !ok {
			t.Errorf("%q is not in, or not where it should be in:\n%s", w, printed)
			return
		}
		rest = after
	}
}
