package servers

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// These tests guard that a server is tried when it is taken in: what it lacks is worked around or refused by name,
// and a server that cannot be used never shows as well.

// without are the arguments of a server that does not have these commands.
func without(commands ...string) (args []string) {
	for _, name := range commands {
		args = append(args, "--rename-command", name, "")
	}
	return args
}

// withUser are the arguments of a server on which the user of credentials has these rights. The test stays the default
// user.
func withUser(rights string) []string {
	return append([]string{"--user", "ringside", "on", ">secret"}, strings.Fields(rights)...)
}

const credentials = "default_cache: { username: ringside, password: secret }"

// documentedRights are those that an operator is told to grant.
const documentedRights = "~* &* +@all -@dangerous +info +client +restore +sort +sort_ro"

// newClusterNode returns a node of a Redis Cluster that has all slots, and so answers most commands.
func (r *fixture) newClusterNode() *server {
	r.Helper()
	node := r.newServer("--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(r.freePort()))
	node.do("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	return node
}

// newRedis62 returns a server and an address at which it passes for Redis 6.2.
func (r *fixture) newRedis62() (*server, string) {
	r.Helper()
	s := r.newServer(without("FUNCTION", "FCALL")...)
	return s, rig.NewRelay(r, s.addr, replaceField("redis_version", "redis_version:6.2.14")).Addr()
}

// An unfit server is one that ringside cannot use at all.
type unfit struct {
	start func(r *fixture) (s *server, addr string)
	words string // of the reason
}

func TestAnUnfitServerIsRefusedByName(t *testing.T) {
	cases := map[string]unfit{
		"Redis Cluster": {words: "cluster mode", start: func(r *fixture) (*server, string) {
			node := r.newClusterNode()
			return node, node.addr
		}},
		"Valkey cluster": {words: "cluster mode", start: func(r *fixture) (*server, string) {
			node, valkey := r.newClusterNode(), replaceField("redis_mode|server_mode", "server_mode:cluster")
			return node, rig.NewRelay(r, node.addr, valkey).Addr()
		}},
		"no CLIENT": {words: "CLIENT SETNAME", start: func(r *fixture) (*server, string) {
			s := r.newServer(without("CLIENT")...)
			return s, s.addr
		}},
		"no scripts": {words: "EVAL", start: func(r *fixture) (*server, string) {
			s := r.newServer(without("EVAL", "EVALSHA")...)
			return s, s.addr
		}},
	}
	eachCase(t, cases, func(r *fixture, u unfit) {
		rig.SoakIf(r, u.words != "EVAL")
		bad, addr := u.start(r)
		good := r.newServers(2)

		added := r.start(planOf(r.newServer()), 1).first()
		added.wantRefused(u.words, "add", "c2", addr)
		added.wantRefused(u.words, "add", "c2", addr, "--flush")

		s := r.newCluster("b", planAt(addr, good[0].addr, good[1].addr)).add().start()
		s.awaitProblem("c1", u.words)
		s.awaitMetric(`ringside_cache_server_up{server="c1"} 0`)
		s.cluster.awaitState("c1", "down")
		s.change("remove", "c1", "--lose-keys")
		s.awaitEndOfOutage()
		sessions("v1").write(s.endpoint).want(s.endpoint)
		bad.want("0", "DBSIZE")
	})
}

func TestValkeyThatRunsAloneIsTaken(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	valkey := replaceField("redis_mode|server_mode", "server_mode:standalone")
	servers := r.newServers(2)
	s := r.start(planAt(rig.NewRelay(r, servers[0].addr, valkey).Addr()), 1).first()
	keys := sessions("v1").write(s.endpoint)
	s.change("add", "c2", rig.NewRelay(r, servers[1].addr, valkey).Addr())
	keys.on(servers[1]).want(s.endpoint)
}

func TestRedis62IsRefusedByCacheAdd(t *testing.T) {
	r := newFixture(t)
	old, addr := r.newRedis62()
	r.start(planOf(r.newServer()), 1).first().wantRefused("Redis 6.2.14", "add", "c2", addr)
	old.want("0", "DBSIZE")
}

// TestRedis62AtTheFirstStartIsNamed serves the server's plain keys, which may be all that an application has.
func TestRedis62AtTheFirstStartIsNamed(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	old, addr := r.newRedis62()
	s := r.newCluster("a", r.withRows(planAt(addr, r.newServer().addr))).add().start()
	s.awaitProblem("c1", "Redis 6.2.14", "7.0")
	s.wantRowsNamed("user")
	onOld := sessions("v1").write(s.endpoint).on(old)

	old.do("SAVE")
	old.restart()
	r.awaitDeletion("c1", len(onOld.names))
	s.awaitEndOfOutage()
	s.cluster.awaitState("c1", "active")
	s.cluster.awaitNoChange()
	sessions("v2").write(s.endpoint).on(old).want(s.endpoint)
}

func TestAServerThatLacksCommandsReturnsAfterARestart(t *testing.T) {
	rig.Soak(t)
	type lack struct {
		args    []string
		extra   string
		problem string // empty: ringside works around it, and the server is disposable
	}
	cases := map[string]lack{
		"no FLUSHDB": {args: without("FLUSHDB", "FLUSHALL")},
		"no CLIENT LIST": {
			args: withUser("~* &* +@all -client|list"), extra: credentials, problem: "CLIENT LIST",
		},
		"INFO as the only dangerous command": {
			args: withUser("~* &* +@all -@dangerous +info"), extra: credentials, problem: "CLIENT LIST, CLIENT KILL",
		},
	}
	eachCase(t, cases, func(r *fixture, l lack) {
		servers := []*server{r.newServer(l.args...), r.newServer(l.args...), r.newServer(l.args...)}
		p := planOf(servers...)
		p.Config = l.extra
		c := r.newCluster("a", p)
		s := c.add().start()
		keys := sessions("v1").write(s.endpoint)
		onVictim := keys.on(servers[0])
		servers[0].do("SAVE")

		rig.Must(r, servers[0].Kill())
		c.awaitState("c1", "down")
		servers[0].restart()
		c.awaitState("c1", "active")
		if l.problem == "" {
			r.awaitDeletion("c1", len(onVictim.names))
			onVictim.wantGoneAfterOutage(s.endpoint)
		} else {
			// Servers that cannot hand keys over keep them: a share that they took over could never go back.
			keys.wantAfterOutage(s.endpoint)
			s.awaitProblem("c1", l.problem)
			s.wantRefused(l.problem, "add", "c4", r.newServer(l.args...).addr)
		}
		c.awaitNoChange()
		sessions("v2").write(s.endpoint).on(servers[0]).want(s.endpoint)
	})
}

func TestAServerThatLosesARightShowsAsFailing(t *testing.T) {
	r := newFixture(t)
	servers := []*server{r.newServer(append(withUser(documentedRights), withAOF...)...)}
	p := planOf(servers...)
	p.Config = credentials
	c := r.start(withErrorReplies(p), 1)
	s := c.first()
	keys := sessions("v1").write(s.endpoint)

	s.MustStop()
	servers[0].restart()
	servers[0].do("ACL", "SETUSER", "ringside", "-evalsha")
	s.start()
	s.awaitProblem("c1", "evalsha")
	s.awaitMetric(`ringside_cache_server_up{server="c1"} 0`)

	servers[0].do("ACL", "SETUSER", "ringside", "+evalsha")
	keys.wantAfterOutage(s.endpoint)
	c.awaitWell()
}

func TestTheDocumentedRightsAreEnough(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]string{"with FLUSHDB": " +flushdb", "without FLUSHDB": ""}, func(r *fixture, more string) {
		args := withUser(documentedRights + more)
		servers := []*server{r.newServer(args...), r.newServer(args...), r.newServer(args...)}
		p := planOf(servers[:2]...)
		p.Config = credentials
		c := r.start(r.withRows(p), 1)
		s := c.first()
		s.cacheRowsOn(servers[0], "user")
		keys := sessions("v1").write(s.endpoint)
		s.do("SADD", "numbers", "3", "1", "2")
		s.want("1 2 3", "SORT", "numbers")
		s.want("3 2 1", "SORT_RO", "numbers", "DESC")
		s.do("DEL", "numbers")

		servers[2].fill()
		s.change("add", "c3", servers[2].addr, "--flush", "--plain-keys", "disposable")
		r.awaitDeletion("c3", 1000)
		servers[2].want("", "KEYS", "theirs:*")
		keys.want(s.endpoint)

		onC3 := keys.on(servers[2])
		servers[2].do("SAVE")
		servers[2].restart()
		onC3.wantGoneAfterOutage(s.endpoint)
		c.awaitWell()
		onC3.wantGone(s.endpoint)
		keys.without(onC3).want(s.endpoint)
		s.cacheRowsOn(servers[2], "user")
	})
}

// TestConnectTimeoutCountsForAllConnections has servers whose first answer takes longer than the default of 500 ms.
func TestConnectTimeoutCountsForAllConnections(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers, slow := r.newServers(2), delayFirstReply(700*time.Millisecond)
	p := planAt(rig.NewRelay(r, servers[0].addr, slow).Addr())
	p.Limits = rig.PatientShards().With(rig.Limits{"connect_timeout": "5s"})
	c := r.start(r.withRows(p), 1)
	s := c.first()
	s.cacheRowsOn(servers[0], "user")
	s.do("HINCRBY", rowKey(coldRows), "visits", "1")
	keys := sessions("v1").write(s.endpoint)

	s.change("add", "c2", rig.NewRelay(r, servers[1].addr, slow).Addr())
	keys.on(servers[1])
	keys.want(s.endpoint)
	s.cacheRowsOn(servers[1], "user")
	if lines := r.logged("votes against it"); len(lines) > 0 {
		r.Errorf("a probe has failed: %s", lines)
	}
}
