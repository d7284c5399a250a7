package rig

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig/internal/slots"
)

// Program returns the path of the ringside binary.
func Program(t testing.TB) string {
	t.Helper()
	return Build(t, slots.Program, filepath.Join(Root(t), "cmd/ringside"))
}

// FailingProgram is Program with its points of failure compiled in; see package failpoint.
func FailingProgram(t testing.TB) string {
	t.Helper()
	return Build(t, slots.FailingProgram, filepath.Join(Root(t), "cmd/ringside"), "-tags=failpoint")
}

// Build compiles the main package in dir with further flags of go build, and returns the path of the binary. The run
// builds each name once, for all test packages.
func Build(t testing.TB, name, dir string, flags ...string) string {
	t.Helper()
	r := runOf(t)
	Must(t, statSources())
	path, err := r.dir.Build(name, dir, flags...)
	Must(t, err)
	return path
}

// Root returns the directory of the module.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := moduleRoot()
	Must(t, err)
	return dir
}

var moduleRoot = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	return filepath.Dir(strings.TrimSpace(string(out))), err
})

// statSources keeps go test from reusing a result after the program has changed. go test tracks the files that a test
// looks at, but not those that go build reads.
var statSources = sync.OnceValue(func() error {
	root, err := moduleRoot()
	return errors.Join(err, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "bin"):
			return fs.SkipDir
		case !d.IsDir() && !strings.HasSuffix(path, "_test.go"):
			_, _ = os.Stat(path) // only the look counts
		}
		return nil
	}))
})
