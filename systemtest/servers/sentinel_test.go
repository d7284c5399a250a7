package servers

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"ringside/internal/childproc"
	"ringside/internal/rig"
)

const sentinelGroup = "cache"

// A sentinel is a real Redis Sentinel that watches one primary. It fails over only when the test says so.
type sentinel struct{ endpoint }

func (r *fixture) newSentinel(primary *server) *sentinel {
	r.Helper()
	dir, port := r.TempDir(), r.freePort()
	file := filepath.Join(dir, "sentinel.conf")
	config := fmt.Sprintf("port %d\nbind 127.0.0.1\ndir %q\nsentinel monitor %s 127.0.0.1 %d 1\n",
		port, dir, sentinelGroup, primary.Port())
	rig.Must(r, os.WriteFile(file, []byte(config), 0o600))
	proc, err := childproc.Start(childproc.Options{Path: "redis-server", Args: []string{file, "--sentinel"}})
	rig.Must(r, err)
	r.Cleanup(func() {
		if err := proc.Kill(); err != nil {
			r.Error(err)
		}
		if r.Failed() {
			r.Logf("Sentinel printed:\n%s", proc.Output())
		}
	})
	s := &sentinel{endpoint{r, "127.0.0.1:" + strconv.Itoa(port)}}
	rig.DialRedis(r, s.addr, 0).AwaitReply("PONG", "PING")
	// By default Sentinel asks its servers every 10 s, and does nothing for 30 s after the machine has stalled.
	s.do("SENTINEL", "DEBUG", "INFO-PERIOD", "200", "TILT-PERIOD", "500")
	return s
}

// failOver has Sentinel promote the only replica. The former primary stays a primary until demote.
func (s *sentinel) failOver(replica *server) {
	s.r.Helper()
	// Sentinel demotes a former primary after four of these periods.
	s.do("SENTINEL", "DEBUG", "PUBLISH-PERIOD", "600000")
	want := "127.0.0.1 " + strconv.Itoa(replica.Port())
	// Sentinel refuses or abandons a failover whenever its last INFO of the replica is older than three periods.
	rig.Eventually(s.r, func() error {
		if s.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", sentinelGroup) == want {
			return nil
		}
		reply := s.try(command{"SENTINEL", "FAILOVER", sentinelGroup})[0]
		return fmt.Errorf("%s is not promoted: %s", replica.addr, reply)
	})
	replica.awaitInfo("replication", "role", "master")
}

// demote lets Sentinel make the former primary a replica, and returns when that has loaded the new primary's data.
func (s *sentinel) demote(former *server) {
	s.r.Helper()
	s.do("SENTINEL", "DEBUG", "PUBLISH-PERIOD", "100")
	former.awaitInfo("replication", "master_link_status", "up")
}
