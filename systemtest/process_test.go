package systemtest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// exit waits for the end of a sidecar, and returns nil for exit 0.
func exit(t testing.TB, s *rig.Sidecar, limit time.Duration) error {
	t.Helper()
	rig.Within(t, limit, s.Name+" has ended", func() bool { return !s.Running() })
	return s.Err()
}

// refusalOf returns what serve prints when it refuses a configuration file.
func refusalOf(t testing.TB, file string) string {
	t.Helper()
	r := rig.Command{}.Run(t, rig.Program(t), "serve", "-c", file).Fails()
	return r.Stdout + r.Stderr
}

// configFile writes a configuration and returns its path.
func configFile(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ringside.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// freePorts returns n ports of 127.0.0.1.
func freePorts(t testing.TB, n int) []int {
	t.Helper()
	ports := make([]int, n)
	for i := range ports {
		var err error
		if ports[i], err = childproc.FreePort(); err != nil {
			t.Fatal(err)
		}
	}
	return ports
}

func local(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
