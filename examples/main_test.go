package examples

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"ringside/internal/localcluster"
)

// built holds the programs, which the first test that needs them builds for all.
var built struct {
	sync.Mutex
	dir  string
	done bool
}

func TestMain(m *testing.M) {
	var err error
	if built.dir, err = os.MkdirTemp("", "ringside-programs-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(built.dir)
	m.Run()
}

// build returns the folder of ringside and of the examples that are written in Go.
func build(t *testing.T) string {
	t.Helper()
	built.Lock()
	defer built.Unlock()
	if !built.done {
		if err := localcluster.LookAtSources(".."); err != nil {
			t.Fatal(err)
		}
		// Only go test's timeout bounds this: with an empty build cache it may take longer than an example may.
		cmd := exec.CommandContext(t.Context(), "go", "-C", "..", "build", "-ldflags=-s -w",
			"-o", built.dir+string(filepath.Separator), "./cmd/ringside", "./examples/goredis", "./examples/addcache")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		built.done = true
	}
	return built.dir
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, file, text string, mode os.FileMode) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}
