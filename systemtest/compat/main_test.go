package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"ringside/internal/realpg"
)

// scratch is the folder of what the tests share. It is process-wide because a test binary has no other place that its
// tests and its TestMain both reach.
var scratch string

type tests struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(tests{m}) }

// Run runs the tests and removes what they shared.
func (r tests) Run() int {
	var err error
	code := 1
	if scratch, err = publicTempDir(); err == nil {
		if err = errors.Join(shareInitdb(), chooseReleasesPostgres()); err == nil {
			code = r.m.Run()
		}
		err = errors.Join(err, os.RemoveAll(scratch))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "the folder of the tests:", err)
		return 1
	}
	return code
}

// shareInitdb saves an initdb for each shard when go test runs without scripts/test, which does the same.
func shareInitdb() error {
	if os.Getenv(realpg.TemplatesVar) != "" {
		return nil
	}
	dir := filepath.Join(scratch, "templates")
	return errors.Join(os.Mkdir(dir, 0o755), os.Setenv(realpg.TemplatesVar, dir))
}

// chooseReleasesPostgres gives the release's demo the version that realpg.BinVar names, since the two builds open each
// other's data. The release does not know that variable, and looks in PATH.
func chooseReleasesPostgres() error {
	dir := os.Getenv(realpg.BinVar)
	if dir == "" {
		return nil
	}
	return os.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
}

// publicTempDir makes a folder that PostgreSQL can enter when it runs as another user, unlike that of t.TempDir.
func publicTempDir() (string, error) {
	dir, err := os.MkdirTemp("", "ringside-compat-")
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}
