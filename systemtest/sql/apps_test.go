package sql

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runApp runs a program of testdata, which checks its own results, against the endpoint of a cluster with one shard.
func runApp(t *testing.T, c *cluster, command ...string) {
	t.Helper()
	env := []string{"DATABASE_URL=" + c.endpoint(), "PYTHONDONTWRITEBYTECODE=1", "PYTHONOPTIMIZE="}
	if printed := (tool{env: env}).run(t, command...).succeeded(t); !strings.HasSuffix(printed, "ok\n") {
		t.Errorf("%q has not come to its end:\n%s", command, printed)
	}
}

// interpreter returns the interpreter that can load a library: the one in PATH, or else the system's, for which the
// system's packages are installed. scripts/setup tries the same two.
func interpreter(t *testing.T, name string, probe ...string) string {
	t.Helper()
	var errs []error
	for _, path := range []string{name, "/usr/bin/" + name} {
		err := tool{}.run(t, append([]string{path}, probe...)...).err()
		if err == nil {
			return path
		}
		errs = append(errs, err)
	}
	t.Fatalf("`scripts/setup sql drivers` installs the library: %v", errors.Join(errs...))
	return ""
}

func TestNodePostgres(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/node")))
	// Only go test's timeout bounds this, since npm may have to fetch.
	npm := exec.CommandContext(t.Context(), "npm", "ci", "--prefix", dir, "--prefer-offline", "--ignore-scripts",
		"--omit=optional", "--no-audit", "--no-fund", "--no-update-notifier")
	if out, err := npm.CombinedOutput(); err != nil {
		t.Fatalf("%s (`scripts/setup sql` installs npm): %v\n%s", npm, err, out)
	}
	runApp(t, oneShard(t), "node", filepath.Join(dir, "pg.mjs"))
}

// Django has a cluster of its own, because CREATE INDEX CONCURRENTLY waits for the snapshots of all other tests.
func TestDjango(t *testing.T) {
	t.Parallel()
	python := interpreter(t, "python3", "-c", "import django, psycopg2")
	runApp(t, start(t, plan{}), python, "testdata/django/main.py")
}
