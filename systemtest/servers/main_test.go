package servers

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"ringside/internal/localcluster"
	"ringside/internal/realpg"
)

const moduleRoot = "../.."

// defaultParallel replaces the number of processors as the default of -parallel: these tests mostly wait.
const defaultParallel = "8"

// binary is the program under test. It is process-wide because a test binary has no other place that its tests and its
// TestMain both reach.
var binary string

type tests struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(realpg.Main(tests{m})) }

// Run builds the program, runs the tests and removes the program.
func (r tests) Run() int {
	code := 1
	dir, err := os.MkdirTemp("", "ringside-servers-")
	if err == nil {
		binary = filepath.Join(dir, "ringside")
		// The testing package parses the command line later, so an explicit -parallel wins.
		err = errors.Join(flag.Set("test.parallel", defaultParallel), localcluster.Build(moduleRoot, binary))
		if err == nil {
			code = r.m.Run()
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// TestSourcesAreInputs keeps go test from reusing a result after the program has changed. It cannot be part of Run,
// since go test records only the files that are looked at while tests run.
func TestSourcesAreInputs(t *testing.T) {
	if err := localcluster.LookAtSources(moduleRoot); err != nil {
		t.Fatal(err)
	}
}
