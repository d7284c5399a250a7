package servers

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// withAOF are the arguments of a server that loses nothing at a restart.
var withAOF = []string{"--appendonly", "yes", "--appendfsync", "always"}

// A server is a real Redis server that the test asks directly.
type server struct {
	*realredis.Server
	endpoint
	dir string
}

func (r *fixture) newServer(args ...string) *server {
	r.Helper()
	rig.Permit(r)
	dir := r.TempDir()
	args = append([]string{"--repl-diskless-sync-delay", "0"}, args...)
	s, err := realredis.Start(r.Context(), realredis.Options{Dir: dir, Args: args})
	rig.Must(r, err)
	r.Cleanup(func() {
		if err := s.Kill(); err != nil {
			r.Error(err)
		}
	})
	return &server{Server: s, endpoint: endpoint{r, s.Addr()}, dir: dir}
}

func (r *fixture) newServers(n int) (all []*server) {
	r.Helper()
	for range n {
		all = append(all, r.newServer())
	}
	return all
}

// restart ends the server cleanly if it runs, and starts it with what it has on disk.
func (s *server) restart() {
	s.r.Helper()
	rig.Must(s.r, s.Restart(s.r.Context()))
}

// shutDown ends the server cleanly. Its folder stays, since the test owns it.
func (s *server) shutDown() {
	s.r.Helper()
	rig.Must(s.r, s.Stop())
}

// restoreBackupOf restarts the server with a copy of what another one holds.
func (s *server) restoreBackupOf(other *server) {
	s.r.Helper()
	other.do("SAVE")
	dump, err := os.ReadFile(filepath.Join(other.dir, "dump.rdb"))
	rig.Must(s.r, err)
	rig.Must(s.r, os.WriteFile(filepath.Join(s.dir, "dump.rdb"), dump, 0o600))
	s.restart()
}

// info returns a field of a section of INFO; empty if there is none.
func (s *server) info(section, field string) string {
	s.r.Helper()
	for line := range strings.Lines(s.do("INFO", section)) {
		if value, ok := strings.CutPrefix(line, field+":"); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// awaitInfo outlasts the end of its connection, since Sentinel disconnects all clients when it changes a role.
func (s *server) awaitInfo(section, field, want string) {
	s.r.Helper()
	conn := &client{addr: s.addr}
	defer conn.close()
	rig.Await(s.r, field+" of "+s.addr+" is "+want, func() bool {
		replies, err := conn.send(command{"INFO", section})
		return err == nil && strings.Contains(replies[0], "\n"+field+":"+want+"\r")
	})
}

// follow makes the server a replica, and returns when it has the primary's data.
func (s *server) follow(primary *server) {
	s.r.Helper()
	s.do("REPLICAOF", "127.0.0.1", strconv.Itoa(primary.Port()))
	s.awaitInfo("replication", "master_link_status", "up")
}

func (s *server) promote() {
	s.r.Helper()
	s.do("REPLICAOF", "NO", "ONE")
}

// awaitReplicated returns when the replica has all that the primary had at the call.
func (s *server) awaitReplicated(primary *server) {
	s.r.Helper()
	offset := func(of *server) int {
		n, err := strconv.Atoi(of.info("replication", "master_repl_offset"))
		rig.Must(s.r, err)
		return n
	}
	want := offset(primary)
	rig.Eventually(s.r, func() error {
		if got := offset(s); got < want {
			return fmt.Errorf("the replica is at offset %d of %d", got, want)
		}
		return nil
	})
}

// keys returns the names that match a pattern, sorted.
func (s *server) keys(pattern string) []string {
	s.r.Helper()
	return slices.Sorted(slices.Values(strings.Fields(s.do("KEYS", pattern))))
}

// marker returns the text by which a server says whose it is.
func (s *server) marker() string {
	s.r.Helper()
	return s.do("GET", "rs:ring")
}

// awaitMarker waits until the server carries the id of a cluster.
func (s *server) awaitMarker(id string) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		if m := s.marker(); !strings.Contains(m, " id="+id+"-format4 ") {
			return fmt.Errorf("%s has the marker %q, want one with the id %s", s.addr, m, id)
		}
		return nil
	})
}

// snapshot notes all keys, values and functions. The function that it returns fails if the server has others by then.
func (s *server) snapshot() (wantUnchanged func()) {
	s.r.Helper()
	content := func() []string {
		// Copies of rows that are not lasting expire meanwhile.
		names := slices.DeleteFunc(s.keys("*"), func(name string) bool {
			return strings.Contains(name, ":user:") && !isLasting(s.do("TTL", name))
		})
		commands := []command{{"FUNCTION", "LIST"}}
		for _, name := range names {
			commands = append(commands, command{"DUMP", name})
		}
		return append(names, s.doAll(commands)...)
	}
	before, size := content(), s.do("DBSIZE")
	return func() {
		s.r.Helper()
		if !slices.Equal(before, content()) {
			s.r.Fatalf("%s was changed: it had %s keys, has %s, and the marker %s", s.addr, size, s.do("DBSIZE"), s.marker())
		}
	}
}
