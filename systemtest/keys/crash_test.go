package keys

import (
	"slices"
	"testing"

	"ringside/internal/rig"
)

// driver returns the sidecar that has copied keys, of two, and the other one.
func (c *cluster) driver() (driver, other *rig.Sidecar) {
	c.t.Helper()
	const copied = "ringside_handover_carried_keys_total"
	var i int
	rig.Await(c.t, "a sidecar has copied keys", func() bool {
		i = slices.IndexFunc(c.Sidecars, func(s *rig.Sidecar) bool { return s.Metric(copied) > 0 })
		return i >= 0
	})
	return c.Sidecars[i], c.Sidecars[1-i]
}

// wantLosses checks that every sidecar names the same sources of lost keys, since --wait may ask any of them.
func (c *cluster) wantLosses(sources ...string) {
	c.t.Helper()
	for _, s := range c.Running() {
		var named []string
		for _, loss := range c.changesAt(s).Lost {
			named = append(named, loss.From)
		}
		wantSameKeys(c.t, "the losses that "+s.Name+" reports", named, sources)
	}
}

// H1 and H3: another sidecar ends the hand-over of one that died, and the dead one's last command, which arrives
// afterwards, changes nothing.
func TestDriverIsKilled(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		at      step
		catalog bool
	}{{copying, false}, {held, true}, {sealed, false}, {switched, true}} {
		t.Run(tc.at.name, func(t *testing.T) {
			rig.SoakIf(t, tc.at.name != held.name)
			t.Parallel()
			c := startCluster(t, layout{servers: 3, sidecars: 2, catalog: tc.catalog})
			data := fill(t, c.asked.Client, manyKeys, 0)
			load := c.startLoad()
			trap := c.trapAt(tc.at)

			c.asked.Run("cache", "drain", "c1").Succeeds()
			trap.await()
			driver, other := c.driver()
			load.outage.Store(true)
			rig.Must(t, driver.Kill())
			trap.disarm()
			c.asked = other
			c.asked.Run("cache", "drain", "c1", "--wait").Succeeds("c1 is drained")
			load.awaitRound()
			load.outage.Store(false)
			trap.release()

			load.finish()
			c.wantReadable(data)
			c.wantTidy()
			wantSameKeys(t, "the drained server", c.server("c1").plainKeys(), nil)
		})
	}
}

// P9: a server that keeps its keys may crash at any step, and the change goes on when it is back.
func TestKeepServerRestarts(t *testing.T) {
	t.Parallel()
	for role, name := range map[string]string{"source": "c1", "destination": "c2"} {
		for _, at := range []step{copying, held, sealed, switched} {
			t.Run(role+" "+at.name, func(t *testing.T) {
				rig.SoakIf(t, role != "source" || at.name != sealed.name)
				t.Parallel()
				// Redis writes its AOF before it replies. A killed process loses none of that, even without fsync.
				aof := []string{"--appendonly", "yes", "--appendfsync", "no"}
				c := startCluster(t, layout{servers: 3, sidecars: 2, redisArgs: aof})
				data := fill(t, c.asked.Client, manyKeys, 0)
				load := c.startLoad()
				trap, victim := c.trapAt(at), c.server(name)

				drain := c.asked.Begin("cache", "drain", "c1", "--wait")
				trap.await()
				load.outage.Store(true)
				victim.kill()
				trap.release()
				rig.Await(t, name+" is missed", func() bool { return !c.changesAt(c.asked).server(name).Well })
				victim.start()
				drain().Succeeds("c1 is drained")

				load.finish()
				c.wantRing("c1 draining 1, c2 active 1, c3 active 1")
				c.wantReadable(data)
				c.wantTidy()
				c.wantLosses()
				wantSameKeys(t, "the drained server", c.server("c1").plainKeys(), nil)
			})
		}
	}
}

// H2: the copies of a source that dies before they are sealed may be old, so they are never served.
func TestDisposableSourceDies(t *testing.T) {
	t.Parallel()
	for _, at := range []step{copying, beforeHold} {
		t.Run(at.name, func(t *testing.T) {
			rig.SoakIf(t, at.name != beforeHold.name)
			t.Parallel()
			c := startCluster(t, layout{servers: 3, sidecars: 2, plainKeys: "disposable"})
			data := fill(t, c.asked.Client, manyKeys, 0)
			source := c.server("c1")
			lost := source.plainKeys()
			load := c.startLoad()
			onSource := load.placedOn(source)
			trap := c.trapAt(at)

			drain := c.asked.Begin("cache", "drain", "c1", "--wait")
			trap.await()
			load.awaitRound() // which makes the copies old
			load.killWith(source, onSource)
			trap.release()
			drain().Fails("c1 went down before all its plain keys were carried over")

			load.finish()
			wantSameKeys(t, "GET", data.found(t, c.asked.Client), data.without(lost).keys())
			c.wantTidy()
			c.wantLosses("c1")
		})
	}
}

// H1: sealed copies are exact, so nothing is lost with their source, and --wait does not say that anything is.
func TestDisposableSourceDiesAfterTheSeal(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, sidecars: 2, plainKeys: "disposable"})
	data := fill(t, c.asked.Client, manyKeys, 0)
	load := c.startLoad()
	trap := c.trapAt(sealed)

	drain := c.asked.Begin("cache", "drain", "c1", "--wait")
	trap.await()
	load.outage.Store(true)
	c.server("c1").kill()
	trap.release()
	drain().Succeeds()

	load.finish()
	c.wantReadable(data)
	c.wantTidy()
	c.wantLosses()
}

// H1: until the switch the sources have every key, so a new server that dies takes none with it.
func TestDisposableDestinationDiesBeforeTheSwitch(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, at := range []step{copying, held} {
		t.Run(at.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, layout{servers: 2, spares: 1, sidecars: 2, plainKeys: "disposable"})
			data := fill(t, c.asked.Client, manyKeys, 0)
			load := c.startLoad()
			trap := c.trapAt(at)

			add := c.asked.Begin("cache", "add", "c3", c.server("c3").relay.Addr(), "--wait")
			trap.await()
			c.server("c3").kill()
			trap.release()
			add().Fails("c3 is down")

			c.awaitRest()
			load.finish()
			c.wantRing("c1 active 1, c2 active 1, c3 down 1")
			c.wantReadable(data)
			c.wantTidy()
			c.wantLosses()
		})
	}
}

// H2: once the new owner has served a key, the source's old value never comes back, and the loss is reported.
func TestDisposableDestinationDiesAfterTheSwitch(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 2, spares: 1, sidecars: 2, plainKeys: "disposable"})
	data := fill(t, c.asked.Client, manyKeys, 0)
	load := c.startLoad()
	trap, added := c.trapAt(switched), c.server("c3")

	add := c.asked.Begin("cache", "add", "c3", added.relay.Addr(), "--wait")
	rig.Await(t, "both sources have switched", func() bool {
		now := c.changesAt(c.asked)
		return now.hasSwitched("c1") && now.hasSwitched("c2")
	})
	load.awaitRound() // which makes the originals old
	lost := added.plainKeys()
	load.killWith(added, load.placedOn(added))
	trap.release()
	add().Fails("are lost")

	c.awaitRest()
	load.finish()
	wantSameKeys(t, "GET", data.found(t, c.asked.Client), data.without(lost).keys())
	c.wantTidy()
	c.wantLosses("c1", "c2")
}
