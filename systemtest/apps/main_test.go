package apps

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"

	"ringside/internal/localcluster"
	"ringside/internal/realpg"
)

const (
	// waitLimit bounds every wait. Only a failing test reaches it, however busy the machine is.
	waitLimit = 2 * time.Minute
	// parallelTests replaces the number of processors as the default of -parallel: the tests mostly wait for the
	// timers of sidecars and libraries.
	parallelTests = "4"
)

// scratch is the folder of what is built and installed once. It is process-wide because tests and TestMain share no
// other place.
var scratch string

type tests struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(tests{m}) }

// Run runs the tests and removes what they shared.
func (r tests) Run() int {
	logging.Disable() // go-redis would print each dial of a sidecar that a test has stopped
	err := flag.Set("test.parallel", parallelTests)
	if err == nil {
		scratch, err = os.MkdirTemp("", "ringside-apps-")
	}
	code := 1
	if err == nil {
		code = realpg.Run(r.m)
		err = os.RemoveAll(scratch)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "around the tests:", err)
		return 1
	}
	return code
}

// Each of these prepares something when the first test asks for it, and returns its path.
var (
	ringside = once(func() (string, error) {
		path := filepath.Join(scratch, "ringside")
		return path, errors.Join(localcluster.LookAtSources("../.."), localcluster.Build("../..", path))
	})
	rueidisApp = once(func() (string, error) {
		path := filepath.Join(scratch, "rueidis")
		return path, runTool("testdata/rueidis", "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", path, ".")
	})
	nodeApps = once(func() (string, error) {
		dir := filepath.Join(scratch, "node")
		if err := os.CopyFS(dir, os.DirFS("testdata/node")); err != nil {
			return "", err
		}
		return dir, runTool(dir, "npm", "ci", "--prefer-offline", "--ignore-scripts", "--omit=optional",
			"--no-audit", "--no-fund", "--no-update-notifier")
	})
	ruby   = once(func() (string, error) { return interpreter("ruby", "-e", `gem "sidekiq"`) })
	python = once(func() (string, error) { return interpreter("python3", "-c", "import celery, redis") })
)

func once(prepare func() (string, error)) func(*testing.T) string {
	prepared := sync.OnceValues(prepare)
	return func(t *testing.T) string {
		t.Helper()
		path, err := prepared()
		must(t, err)
		return path
	}
}

// interpreter returns the interpreter that can load a library: the one in PATH, or else the system's, for which the
// system's packages are installed. scripts/setup tries the same two.
func interpreter(name string, probe ...string) (string, error) {
	var errs []error
	for _, path := range []string{name, "/usr/bin/" + name} {
		err := runTool(".", path, probe...)
		if err == nil {
			return path, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}

func runTool(dir, tool string, args ...string) error {
	cmd := exec.Command(tool, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %q (`make test` installs the tools): %w\n%s", tool, args, err, out)
	}
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// await returns when a condition holds.
func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > waitLimit {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}
