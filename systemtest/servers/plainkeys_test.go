package servers

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/rig"
)

const (
	sessionCount = 300
	queueLength  = 500
)

// A keySet is a number of strings. The value of each follows from its name.
type keySet struct {
	names []string
	value string
}

func newKeySet(prefix string, n int, value string) keySet {
	k := keySet{value: value}
	for i := range n {
		k.names = append(k.names, prefix+":"+strconv.Itoa(i))
	}
	return k
}

func sessions(value string) keySet { return newKeySet("session", sessionCount, value) }

func (k keySet) valueOf(name string) string { return k.value + "-" + name }

// on returns the part that lies on a server. A test that got none would show nothing.
func (k keySet) on(s *server) keySet {
	s.r.Helper()
	there := s.keys("*")
	k.names = slices.DeleteFunc(slices.Clone(k.names), func(name string) bool { return !slices.Contains(there, name) })
	if len(k.names) == 0 {
		s.r.Fatalf("none of the keys lies on %s", s.addr)
	}
	return k
}

func (k keySet) without(other keySet) keySet {
	k.names = slices.DeleteFunc(slices.Clone(k.names), func(name string) bool { return slices.Contains(other.names, name) })
	return k
}

func (k keySet) write(to endpoint) keySet {
	to.r.Helper()
	var commands []command
	for _, name := range k.names {
		commands = append(commands, command{"SET", name, k.valueOf(name), "EX", "3600"})
	}
	to.doAll(commands)
	return k
}

func (k keySet) reads() (commands []command) {
	for _, name := range k.names {
		commands = append(commands, command{"GET", name})
	}
	return commands
}

func (k keySet) isValue(name, reply string) bool { return reply == k.valueOf(name) }

func isGone(_, reply string) bool { return reply == rig.NilReply }

// want reads once, and fails unless each key has its value.
func (k keySet) want(from endpoint) {
	from.r.Helper()
	k.judge(from, from.try(k.reads()...), k.isValue)
}

func (k keySet) wantGone(from endpoint) {
	from.r.Helper()
	k.judge(from, from.try(k.reads()...), isGone)
}

// wantAfterOutage is want for keys on a server that the test has made fail.
func (k keySet) wantAfterOutage(from endpoint) {
	from.r.Helper()
	k.watchOutage(from, k.isValue)
}

func (k keySet) wantGoneAfterOutage(from endpoint) {
	from.r.Helper()
	k.watchOutage(from, isGone)
}

// watchOutage reads until the outage is over. It judges every reply, since a wrong value may show for a moment only.
func (k keySet) watchOutage(from endpoint, right func(name, reply string) bool) {
	from.r.Helper()
	rig.Eventually(from.r, func() error {
		replies := from.try(k.reads()...)
		k.judge(from, replies, func(name, reply string) bool { return isOutage(reply) || right(name, reply) })
		if i := slices.IndexFunc(replies, isOutage); i >= 0 {
			return fmt.Errorf("%s at %s: %s", k.names[i], from.addr, replies[i])
		}
		return nil
	})
}

// awaitEndOfOutage returns when each session has a server that answers, whatever it holds.
func (s *sidecar) awaitEndOfOutage() {
	s.r.Helper()
	sessions("").watchOutage(s.endpoint, func(_, reply string) bool { return !isError(reply) })
}

// wantCacheDown reads once, and fails unless each key gives the error that names its server.
func (k keySet) wantCacheDown(from endpoint, server string) {
	from.r.Helper()
	k.judge(from, from.try(k.reads()...), func(_, reply string) bool {
		return strings.HasPrefix(reply, "-CACHEDOWN "+server)
	})
}

func (k keySet) judge(from endpoint, replies []string, right func(name, reply string) bool) {
	from.r.Helper()
	var wrong []string
	for i, name := range k.names {
		if !right(name, replies[i]) {
			wrong = append(wrong, name+" is "+replies[i])
		}
	}
	if len(wrong) > 0 {
		from.r.Fatalf("%d of %d keys are wrong at %s: %s", len(wrong), len(k.names), from.addr, wrong[0])
	}
}

// An application has sessions on all servers, and a lock, a counter and a queue on the server that is about to fail.
type application struct {
	c                    *cluster
	sessions, onVictim   keySet
	lock, counter, queue string
	jobs                 []string
	stopWatching         []func()
}

// startApplication writes the keys, and reads them through each sidecar until check. A reply may be an error meanwhile,
// and never anything but the value.
func (c *cluster) startApplication(victim *server) *application {
	c.r.Helper()
	s := c.first()
	a := &application{c: c, sessions: sessions("v1").write(s.endpoint)}
	a.onVictim = a.sessions.on(victim)
	tag := "{" + a.onVictim.names[0] + "}"
	a.lock, a.counter, a.queue = tag+"lock", tag+"counter", tag+"queue"
	a.jobs = newKeySet("job", queueLength, "").names
	s.doAll([]command{
		{"SET", a.lock, "holder", "NX", "EX", "600"}, {"SET", a.counter, "1000"},
		{"DEL", a.queue}, append(command{"RPUSH", a.queue}, a.jobs...),
	})
	victim.want("3", "EXISTS", a.lock, a.counter, a.queue)
	for _, s := range c.sidecars {
		a.watch(s)
	}
	return a
}

func (a *application) watch(s *sidecar) {
	commands := append(a.sessions.reads(), command{"LLEN", a.queue}, command{"SET", a.lock, "thief", "NX", "EX", "600"})
	var want []string
	for _, name := range a.sessions.names {
		want = append(want, a.sessions.valueOf(name))
	}
	want = append(want, strconv.Itoa(queueLength), rig.NilReply)
	conn, failed := &client{addr: s.addr}, false
	a.c.r.Cleanup(conn.close)
	a.stopWatching = append(a.stopWatching, rig.Background(a.c.r, 200*time.Millisecond, func() {
		replies, _ := conn.send(commands...) // a sidecar that is stopped gives no reply, and so no wrong one
		for i, reply := range replies {
			if !failed && !isError(reply) && reply != want[i] {
				failed = true
				a.c.r.Errorf("%s: %q through %s gave %s, want %s", clock(), commands[i], s.Name, reply, want[i])
			}
		}
	}))
}

// check waits until the cluster is well, and fails unless all keys have survived.
func (a *application) check() {
	r := a.c.r
	r.Helper()
	a.c.awaitWell()
	for _, s := range a.c.sidecars {
		a.sessions.wantAfterOutage(s.endpoint)
		s.want(rig.NilReply, "SET", a.lock, "thief", "NX", "EX", "600")
		s.want("holder", "GET", a.lock)
		s.want("1000", "GET", a.counter)
		s.want(strings.Join(a.jobs, " "), "LRANGE", a.queue, "0", "-1")
		if ttl, _ := strconv.Atoi(s.do("TTL", a.onVictim.names[0])); ttl <= 0 {
			r.Fatalf("a session has the TTL %d", ttl)
		}
	}
	for _, stop := range a.stopWatching {
		stop()
	}
	r.wantNoDeletion()
}

// clock lets the reader of a failure find its moment in the sidecars' log.
func clock() string { return "at " + time.Now().Format("15:04:05.000") }

// withErrorReplies has the sidecars answer with errors where by default they close a connection or let it wait, so that
// a test sees which server a key depends on.
func withErrorReplies(p rig.Plan) rig.Plan {
	p.Config += "\nwhen_cache_unreachable: error"
	return p
}
