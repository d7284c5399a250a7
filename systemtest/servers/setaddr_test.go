package servers

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// TestCacheSetChecksAndChangesAnAddress guards P9: no key is lost unless the operator says so.
func TestCacheSetChecksAndChangesAnAddress(t *testing.T) {
	r := newFixture(t)
	set, second := r.newReplicaSet(2, 0), r.newServer()
	old, next, other := set.servers[0], set.servers[1], r.newServer()
	plan := planOf(old, second)
	plan.Config = "databases: [{ number: 1, server: c1 }]"
	c := r.start(plan, 2)
	s := c.first()
	keys := sessions("v1").write(s.endpoint)
	s.jobs("RPUSH", "jobs", "a", "b")
	set.awaitReady()
	refused := func(words, addr string) {
		r.Helper()
		s.wantRefused(words, "set", "c1", "--addr", addr)
	}
	byName := func(s *server) string { return strings.Replace(s.addr, "127.0.0.1", "localhost", 1) }

	rig.Must(r, equal(s.Run("cache", "set", "c1").Code, 2))
	refused("it is a replica", next.addr)
	refused("it is c2", byName(second))
	refused("is a ringside sidecar", s.addr)
	next.promote()
	refused("still a primary", next.addr)
	rig.Must(r, old.Kill())
	refused("has none of the keys of c1", other.addr)
	other.do("SET", "key", "value")
	refused("cache claim c1", other.addr)
	other.do("SET", "rs:ring", second.marker())
	refused("marker of cache server c2", other.addr)
	other.do("SET", "rs:ring", "1 id=0123456789abcdef as=c1 of=catalog")
	refused("another cluster", other.addr)

	for _, addr := range []string{next.addr, byName(next)} { // the second leads to the same process
		s.Run("cache", "set", "c1", "--addr", addr).Succeeds("c1 is at " + addr)
		keys.want(s.endpoint)
		c.awaitAddr("c1", addr)
		rig.Must(r, equal(c.sidecars[1].jobs("LRANGE", "jobs", "0", "-1"), "a b"))
	}

	other.do("FLUSHALL")
	refused("still a primary", other.addr)
	onNext := keys.on(next)
	s.MustRun("cache", "set", "c1", "--addr", other.addr, "--lose-keys")
	onNext.wantGone(s.endpoint)
	onNext.want(next.endpoint)
	r.wantNoDeletion()
}
