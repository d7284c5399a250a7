package servers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

const sentinelGroup = "cache"

// A sentinel is a real Redis Sentinel that watches one primary. It fails over only when the test says so.
type sentinel struct {
	endpoint
	port     int
	settings string // further lines of its file
	proc     *childproc.Process
}

func (r *fixture) newSentinel(primary *server) *sentinel { return r.placeSentinel().start(primary, 1) }

// placeSentinel chooses the address of a Sentinel, and starts nothing.
func (r *fixture) placeSentinel() *sentinel {
	port := r.freePort()
	return &sentinel{endpoint: endpoint{r, "127.0.0.1:" + strconv.Itoa(port)}, port: port}
}

// start starts the Sentinel with a new file, so its config-epoch is 0.
func (s *sentinel) start(primary *server, quorum int) *sentinel {
	r := s.r
	r.Helper()
	dir := r.TempDir()
	file := filepath.Join(dir, "sentinel.conf")
	config := fmt.Sprintf("port %d\nbind 127.0.0.1\ndir %q\nsentinel monitor %s 127.0.0.1 %d %d\n%s",
		s.port, dir, sentinelGroup, primary.Port(), quorum, s.settings)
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
	s.proc = proc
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

// view returns the fields of SENTINEL MASTER.
func (s *sentinel) view() map[string]string {
	s.r.Helper()
	words, fields := strings.Split(s.do("SENTINEL", "MASTER", sentinelGroup), " "), map[string]string{}
	for i := 0; i+1 < len(words); i += 2 {
		fields[words[i]] = words[i+1]
	}
	return fields
}

// A replicaSet is a primary with its replicas and its Sentinels.
type replicaSet struct {
	r         *fixture
	servers   []*server
	primary   *server
	sentinels []*sentinel
	quorum    int
}

// newReplicaSet starts the servers, and leaves the Sentinels to startSentinels.
func (r *fixture) newReplicaSet(servers, sentinels int) *replicaSet {
	r.Helper()
	set := &replicaSet{r: r, servers: r.newServers(servers), quorum: sentinels/2 + 1}
	set.primary = set.servers[0]
	for _, replica := range set.servers[1:] {
		replica.follow(set.primary)
	}
	for range sentinels {
		s := r.placeSentinel()
		s.settings = fmt.Sprintf("sentinel failover-timeout %s 5000\n", sentinelGroup)
		set.sentinels = append(set.sentinels, s)
	}
	return set
}

func (set *replicaSet) startSentinels() *replicaSet {
	set.r.Helper()
	for _, s := range set.sentinels {
		s.start(set.primary, set.quorum).do("SENTINEL", "DEBUG", "INFO-PERIOD", "1000")
	}
	return set
}

// entry is the set's entry in a file.
func (set *replicaSet) entry() rig.Cache {
	var addrs []string
	for _, s := range set.sentinels {
		addrs = append(addrs, strconv.Quote(s.addr))
	}
	line := fmt.Sprintf("sentinel: { master: %s, addrs: [%s] }", sentinelGroup, strings.Join(addrs, ", "))
	return rig.Cache{Keys: []string{line}}
}

// plan is that of a cluster whose only server is the set.
func (set *replicaSet) plan() rig.Plan {
	p := withErrorReplies(planOf())
	p.Caches = []rig.Cache{set.entry()}
	return p
}

// awaitReady returns when a failover would succeed, and lose nothing that was written before the call.
func (set *replicaSet) awaitReady() {
	set.r.Helper()
	for _, s := range set.sentinels {
		rig.Eventually(set.r, func() error {
			view, replicas := s.view(), s.do("SENTINEL", "REPLICAS", sentinelGroup)
			peers, _ := strconv.Atoi(view["num-other-sentinels"])
			return errors.Join(
				equal(view["port"], strconv.Itoa(set.primary.Port())), equal(view["flags"], "master"),
				equal(peers >= len(set.sentinels)-1, true),
				equal(strings.Count(replicas, "master-link-status ok"), len(set.servers)-1),
				equal(strings.Count(replicas, " flags slave "), len(set.servers)-1))
		})
	}
	for _, replica := range set.servers {
		replica.awaitReplicated(set.primary)
	}
}

// A promotion is the outcome of a failover.
type promotion struct {
	former *server
	// When the replica became a primary, and when the first Sentinel said so. Both are late by up to a poll.
	promoted, announced time.Time
}

// switchOver has the Sentinel of that index promote a replica. The former primary stays a primary until rejoin.
func (set *replicaSet) switchOver(leader int) promotion {
	set.r.Helper()
	s, port := set.sentinels[leader%len(set.sentinels)], strconv.Itoa(set.primary.Port())
	return set.awaitPromotion(func() {
		// Sentinel refuses or abandons a failover whenever its last INFO of the replicas is too old.
		if view := s.view(); view["flags"] == "master" && view["port"] == port {
			s.try(command{"SENTINEL", "FAILOVER", sentinelGroup})
		}
	})
}

// killPrimary returns when the Sentinels have replaced it. They are impatient only meanwhile, so that a busy machine
// causes no failover.
func (set *replicaSet) killPrimary() promotion {
	set.r.Helper()
	downAfter := func(ms string) {
		for _, s := range set.sentinels {
			s.do("SENTINEL", "SET", sentinelGroup, "down-after-milliseconds", ms)
		}
	}
	rig.Must(set.r, set.primary.Kill())
	downAfter("1500")
	defer downAfter("30000")
	return set.awaitPromotion(func() {})
}

// awaitPromotion calls urge until a Sentinel names another primary.
func (set *replicaSet) awaitPromotion(urge func()) promotion {
	set.r.Helper()
	conns := map[string]*client{} // which outlast Sentinel's CLIENT KILL
	ask := func(addr string, words ...string) string {
		if conns[addr] == nil {
			conns[addr] = &client{addr: addr}
			set.r.Cleanup(conns[addr].close)
		}
		replies, _ := conns[addr].send(words) // the next poll dials anew
		return strings.Join(replies, "")
	}
	p, promoted := promotion{former: set.primary}, map[*server]time.Time{}
	p.announced = set.r.timeOf("a replica is promoted", func() bool {
		urge()
		for _, s := range set.servers {
			if s == p.former {
				continue
			}
			if promoted[s].IsZero() && strings.HasPrefix(ask(s.addr, "ROLE"), "master") {
				promoted[s] = time.Now()
			}
			names := func(by *sentinel) bool {
				return ask(by.addr, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", sentinelGroup) == "127.0.0.1 "+strconv.Itoa(s.Port())
			}
			if !promoted[s].IsZero() && slices.ContainsFunc(set.sentinels, names) {
				set.primary, p.promoted = s, promoted[s]
				return true
			}
		}
		return false
	})
	return p
}

// rejoin makes a former primary a replica, as Sentinel would some seconds later. It starts one that was killed.
func (set *replicaSet) rejoin(former *server) {
	set.r.Helper()
	select {
	case <-former.Done():
		former.restart()
	default:
	}
	former.follow(set.primary)
}

// timeOf is rig.Await for a moment that is measured: it polls at a constant, short interval.
func (r *fixture) timeOf(what string, holds func() bool) time.Time {
	r.Helper()
	for began := time.Now(); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > rig.Limit {
			r.Fatalf("waited %v in vain: %s", rig.Limit, what)
		}
	}
	return time.Now()
}
