package twemproxy

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The default log level would flatter every comparison. The test reads the arguments of the running process from the
// operating system, and checks that reports name the same ones.
func TestRunsWithoutPerRequestLogging(t *testing.T) {
	rig.Soak(t)
	s, err := Start(t.Context(), Options{Servers: []string{rig.Redis(t).Addr()}, Dir: t.TempDir(), MbufSize: 512})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Kill(); err != nil {
			t.Error(err)
		}
	})
	const want = "nutcracker -v 4 -m 512"
	if args := commandLine(t, s.PID()); !strings.Contains(args, want+" ") || strings.Count(args, " -v ") != 1 {
		t.Errorf("it runs as %q, want %q", args, want)
	}
	if !strings.HasPrefix(s.Settings, want+";") {
		t.Errorf("its settings are reported as %q, want %q", s.Settings, want)
	}
}

// commandLine asks /proc or, on systems without it, ps.
func commandLine(t *testing.T, pid int) string {
	t.Helper()
	args, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
	if err != nil {
		args, err = exec.CommandContext(t.Context(), "ps", "-ww", "-o", "args=", "-p", strconv.Itoa(pid)).Output()
	}
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(args), "\x00", " ")
}
