package realpg

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"ringside/internal/local/childproc"
)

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

// Alone starts a server for one test and stops it at the end of that test. settings are added to the usual ones of
// tests.
func Alone(t childproc.TB, settings map[string]string) *Server {
	t.Helper()
	s, err := Start(context.Background(), Options{Settings: TestSettings(settings)})
	return stopAfter(t, s, err)
}

// Standby starts a standby that streams from s, for one test, and stops it at the end of that test. Until it is
// promoted (pg_promote) it answers reads only.
func (s *Server) Standby(t childproc.TB) *Server {
	t.Helper()
	standby, err := s.StartStandby(context.Background())
	return stopAfter(t, standby, err)
}

// Save ends the server gently, and keeps its data for Copy until Stop.
func (s *Server) Save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shutDown()
}

// Copy is Alone with the data that Save has kept.
func (s *Server) Copy(t childproc.TB, settings map[string]string) *Server {
	t.Helper()
	ctx := context.Background()
	copied, err := s.startDerived(ctx, TestSettings(settings), func(dir string) error {
		return s.account.copy(ctx, s.dir, dir)
	})
	return stopAfter(t, copied, err)
}

// stopAfter fails the test if a server has not started, and otherwise stops it at the end of the test.
func stopAfter(t childproc.TB, s *Server, err error) *Server {
	t.Helper()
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

// Program is the path of a program of the server's own version, such as psql or pg_dump.
func (s *Server) Program(t childproc.TB, name string) string {
	t.Helper()
	path, err := s.program(name)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return path
}

// Version is the server's major version, for a test whose right value depends on it.
func (s *Server) Version(t childproc.TB) int {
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
