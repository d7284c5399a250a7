package keys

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
	// timers of sidecars.
	parallelTests = "5"
)

// scratch is the folder of the program. It is process-wide because tests and TestMain share no other place.
var scratch string

type tests struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(tests{m}) }

// Run runs the tests and removes what they shared.
func (r tests) Run() int {
	logging.Disable() // go-redis would print each dial of a sidecar that a test has killed
	err := flag.Set("test.parallel", parallelTests)
	if err == nil {
		scratch, err = os.MkdirTemp("", "ringside-keys-")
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

var buildProgram = sync.OnceValues(func() (string, error) {
	path := filepath.Join(scratch, "ringside")
	return path, errors.Join(localcluster.LookAtSources("../.."), goBuild("../../cmd/ringside", path))
})

// program returns the path of ringside. The first test that asks compiles it.
func program(t *testing.T) string {
	t.Helper()
	path, err := buildProgram()
	must(t, err)
	return path
}

func goBuild(dir, path string) error {
	return runTool(dir, "go", "build", "-pgo=off", "-buildvcs=false", "-ldflags=-w", "-o", path, ".")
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
	for began := time.Now(); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > waitLimit {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}
