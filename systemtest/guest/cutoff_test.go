package guest

import (
	"bufio"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// servingPair is two sidecars that serve the cached rows of a shard that is down.
var servingPair = plan{
	schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2, viewTTL: "1s",
	config: "when_shard_unreachable: serve",
}

// Guards P3 and P11: when_shard_unreachable: serve is for a shard that is down, not for a sidecar that is cut off.
func TestASidecarThatIsCutOffServesNoRows(t *testing.T) {
	t.Parallel()
	c := prepare(t, servingPair)
	c.exec(`insert into users values (1, 'Ada')`)
	paths := map[*sidecar]*rig.Relay{}
	for _, s := range c.sidecars {
		paths[s], c.Plan.Shards[0].DSN = rig.RelayDSN(t, c.databases[0].DSN, nil)
		s.MustStart()
	}
	c.AwaitMembers()
	c.awaitFollowing()
	a1, a2 := c.sidecars[0], c.sidecars[1]
	rig.Eventually(t, func() error { return a1.cached("user:1") })
	refused := func() bool { return strings.HasPrefix(a1.Try("GET", "user:1"), "-SHARDDOWN s1") }

	paths[a2].Refuse()
	paths[a1].Refuse()
	rig.Must(t, a2.Signal(syscall.SIGSTOP))
	rig.Await(t, "a1 refuses the row while its only peer is silent", refused)

	rig.Must(t, a2.Signal(syscall.SIGCONT))
	a1.AwaitReply("Ada", "GET", "user:1") // the shard is down for both

	paths[a2].Heal()
	rig.Await(t, "a1 refuses the row while a2 reaches the shard", refused)

	paths[a1].Heal()
	a1.AwaitReply("Ada", "GET", "user:1")

	a2.MustStop()
	rig.Eventually(t, a1.following)
	rig.Eventually(t, func() error { return a1.cached("user:1") })
	paths[a1].Refuse()
	for end := time.Now().Add(2500 * time.Millisecond); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		a1.Want("Ada", "GET", "user:1") // a peer that has left in order is no loss
	}
}

// Guards P3 for when_shard_unreachable: serve. A read waits in the socket of a paused sidecar, which handles it before
// it has heard from the shard or from a peer.
func TestASidecarServesNoOldRowAfterAPause(t *testing.T) {
	t.Parallel()
	c := prepare(t, servingPair)
	c.exec(`insert into users values (1, 'Ada')`)
	a1, a2 := c.sidecars[0], c.sidecars[1]
	a2.MustStart()
	path, dsn := rig.RelayDSN(t, c.databases[0].DSN, nil)
	c.Plan.Shards[0].DSN = dsn
	a1.MustStart()
	c.AwaitMembers()
	c.awaitFollowing()
	rig.Eventually(t, func() error { return a1.cached("user:1") })

	conn, err := net.Dial("tcp", a1.Client.Options().Addr)
	rig.Must(t, err)
	defer conn.Close()
	replies := bufio.NewReader(conn)
	send := func(command string) {
		_, err := io.WriteString(conn, command+"\r\n")
		rig.Must(t, err)
	}
	firstLine := func() string {
		rig.Must(t, conn.SetReadDeadline(time.Now().Add(rig.Limit)))
		line, err := replies.ReadString('\n')
		rig.Must(t, err)
		return line
	}
	send("PING")
	firstLine()

	rig.Must(t, a1.Signal(syscall.SIGSTOP))
	path.Refuse()
	a2.MustRun("flush", "user") // a2's write then leaves the copy of a1's generation in place
	a2.Want("OK", "SET", "user:1", "Beatrix")
	send("GET user:1")
	rig.Must(t, a1.Signal(syscall.SIGCONT))
	if reply := firstLine(); !strings.HasPrefix(reply, "-SHARDDOWN s1") {
		t.Errorf("a1 cannot know the row, and its reply begins with %q; want SHARDDOWN", reply)
	}

	path.Heal()
	a1.AwaitReply("Beatrix", "GET", "user:1")
}
