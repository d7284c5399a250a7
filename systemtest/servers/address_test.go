package servers

import (
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// These tests guard P9 and P3 while a server gets another address, whatever the sidecars' files say.

// jobs runs a command in the whole database 1.
func (s *sidecar) jobs(words ...string) string {
	s.r.Helper()
	return s.doAll([]command{{"SELECT", "1"}, words})[1]
}

func TestAChangedAddressInTheFileIsTakenOnce(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]bool{"at the start": false, "by a reload": true}, func(r *fixture, reload bool) {
		set := r.newReplicaSet(2, 0)
		old, next := set.servers[0], set.servers[1]
		c := r.start(r.withRows(withErrorReplies(planOf(old))), 2)
		outdated, changed := c.sidecars[0], c.sidecars[1]
		rows, keys := c.startRowLoad(old), sessions("v1").write(changed.endpoint)
		changed.jobs("RPUSH", "jobs", "a", "b")
		set.awaitReady()
		old.do("SAVE")
		next.promote()
		rows.writeCold() // the copies on the new primary are stale now
		rig.Must(r, old.Kill())

		c.Plan.Caches[0].Addr = next.addr
		if reload {
			rig.Must(r, changed.Reload())
		} else {
			changed.MustStop()
			changed.start()
		}
		c.awaitAddr("c1", next.addr)
		keys.wantAfterOutage(outdated.endpoint)
		rig.Must(r, equal(outdated.jobs("LRANGE", "jobs", "0", "-1"), "a b"))
		rows.check(next)

		// The former primary is back with its marker, the new one is down, and a sidecar starts with the old file.
		old.restart()
		rig.Must(r, next.Kill())
		c.Plan.Caches[0].Addr = old.addr
		outdated.MustStop()
		outdated.start()
		rig.Await(r, "the old address is refused", func() bool {
			return rig.ContainsAll(outdated.Printed(), "does not get a new address", "present ones")
		})
		rig.Must(r, equal(outdated.node("c1").Addr, next.addr))
	})
}

// TestAnySidecarThatKnowsTheSentinelsIsEnough has them only in the file of the fourth, which does not subscribe to
// them.
func TestAnySidecarThatKnowsTheSentinelsIsEnough(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set := r.newReplicaSet(2, 1).startSentinels()
	c := r.start(withErrorReplies(planOf(set.primary)), 3)
	keys := sessions("v1").write(c.first().endpoint)
	c.Plan.Caches[0] = set.entry()
	c.add().start()
	c.AwaitMembers()
	rig.Await(r, "the fourth sidecar knows its rank", func() bool {
		return !strings.Contains(set.sentinels[0].do("CLIENT", "LIST"), " sub=2 ")
	})
	set.awaitReady()
	set.switchOver(0)
	c.awaitAddr("c1", set.primary.addr)
	keys.wantAfterOutage(c.first().endpoint)
}

// TestAnAddressThatFollowsAPlannedFailoverIsFollowed leaves the former primary writable, and its connections open. A
// sidecar's probes alone would dial anew after a minute.
func TestAnAddressThatFollowsAPlannedFailoverIsFollowed(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set := r.newReplicaSet(2, 0)
	old, next := set.servers[0], set.servers[1]
	address := rig.NewRelay(r, old.addr, nil)
	m := &move{cluster: r.start(withErrorReplies(planAt(address.Addr())), 1)}
	keys := sessions("v1").write(m.first().endpoint)
	set.awaitReady()
	direct := rig.DialRedis(r, old.addr, 0).Client
	dials := func() int {
		n, _ := strconv.Atoi(direct.InfoMap(r.Context(), "stats").Item("Stats", "total_connections_received"))
		return n
	}
	enough := dials() + 8 // the probes and the role guard make six within rig.Limit
	rig.Await(r, "the sidecar dials again and again", func() bool { return dials() >= enough })
	next.promote()
	address.MoveTo(next.addr)

	// Each new connection would meet the new process too, so the test sends nothing meanwhile.
	rig.Await(r, "the new primary is admitted", func() bool {
		return rig.ContainsAll(next.do("GET", "rs:ready"), next.info("server", "run_id"))
	})
	m.awaitWritesOn(next, "key")
	keys.want(m.first().endpoint)
}
