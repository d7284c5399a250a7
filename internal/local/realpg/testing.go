package realpg

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// TB is what the functions for tests need of *testing.T, *testing.B and *testing.F. It is an interface so that the demo, which
// uses this package too, does not link testing.
type TB interface {
	Helper()
	Cleanup(func())
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Attach returns the server that another process runs on a data directory. The caller may make databases and standbys
// there, but must not end, pause or restart it.
func Attach(ctx context.Context, dir string) (s *Server, err error) {
	s = &Server{dir: dir, settings: TestSettings(nil), attached: true}
	if s.account, err = serverAccount(); err != nil {
		return nil, err
	}
	if s.bin, err = binaries(ctx, s.account); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
	if err != nil {
		return nil, err
	}
	const portLine = 3
	lines := strings.Split(string(text), "\n")
	if len(lines) <= portLine {
		return nil, fmt.Errorf("the server in %s has no port yet", dir)
	}
	s.port, err = strconv.Atoi(lines[portLine])
	return s, err
}

// Alone starts a server for one test and stops it at the end of that test. settings are added to the usual ones of tests.
func Alone(t TB, settings map[string]string) *Server {
	t.Helper()
	s, err := Start(context.Background(), Options{Settings: TestSettings(settings)})
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Errorf("stop PostgreSQL: %v", err)
		}
	})
	return s
}

// Standby starts a standby that streams from s, for one test, and stops it at the end of that test. Until it is promoted (pg_promote) it answers reads only.
func (s *Server) Standby(t TB) *Server {
	t.Helper()
	standby := &Server{bin: s.bin, account: s.account, settings: s.settings}
	t.Cleanup(func() {
		if err := standby.Stop(); err != nil {
			t.Errorf("stop the standby: %v", err)
		}
	})
	var err error
	if standby.root, err = s.account.temp(); err != nil {
		t.Fatalf("%v", err)
	}
	standby.dir = filepath.Join(standby.root, "data")
	if err = s.account.own(standby.root); err == nil {
		err = s.account.run(context.Background(), s.Program(t, "pg_basebackup"), standby.root,
			"--pgdata", standby.dir, "--dbname", s.AdminDSN(), "--write-recovery-conf", "--checkpoint", "fast", "--no-sync")
	}
	if err == nil {
		err = standby.startOnSomePort(context.Background(), 0)
	}
	if err != nil {
		t.Fatalf("a standby: %v", err)
	}
	return standby
}

// Program is the path of a program of the server's own version, such as psql or pg_dump.
func (s *Server) Program(t TB, name string) string {
	t.Helper()
	postgres, err := filepath.EvalSymlinks(filepath.Join(s.bin, "postgres")) // in PATH may be a link to it alone
	if err != nil {
		t.Fatalf("%v", err)
	}
	path := filepath.Join(filepath.Dir(postgres), name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("PostgreSQL's %s is not installed beside its server: %v", name, err)
	}
	return path
}

// Version is the server's major version, for a test whose right value depends on it.
func (s *Server) Version(t TB) int {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, "PG_VERSION"))
	if err != nil {
		t.Fatalf("%v", err)
	}
	return version(string(text))
}

// TestSettings give up what only a crash of the machine could lose. synchronous_commit stays on: a commit that was
// acknowledged survives Kill.
func TestSettings(more map[string]string) map[string]string {
	settings := map[string]string{
		"fsync": "off", "full_page_writes": "off", "shared_buffers": "32MB", "wal_init_zero": "off",
		"dynamic_shared_memory_type": "mmap", // a killed server would leave its segments in /dev/shm
	}
	maps.Copy(settings, more)
	return settings
}
