package compat

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards the one way out of format 1: it loses nothing, and leaves a sidecar of the release that comes back unable to
// do harm.
func TestClusterUpgrade(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	withAndWithoutCatalog(t, func(t *testing.T, catalog bool) {
		release, present := builds(t, releases[0])
		c, old := newCluster(t, release, catalog)
		kept, rewritten := slices.Concat(c.loaded(), c.data(1, "release", 20)), c.data(2, "release", 4)
		slices.Concat(kept, rewritten).write(t, old)
		stop(t, old)
		c.start(t, present, old) // without a catalog, only its data_dir has the topology
		asked, other, absent := c.add(t, present), c.add(t, present), c.add(t, present)
		settle(t, old, asked, other, absent)
		slices.Concat(kept, rewritten).check(t, asked)
		needsFormat2 := c.ask(t, present, asked, "cache", "set", "c1", "--plain-keys", "keep")
		wantRefusal(t, needsFormat2, "ringside cluster upgrade")

		stop(t, absent, old)
		awaitDeparture(t, []string{old.Name, absent.Name}, asked, other)
		settle(t, asked, other)
		asked.MustRun("cluster", "upgrade")
		id := awaitNewestFormat(t, asked, other)
		other.MustRun("cluster", "upgrade")
		if again := awaitNewestFormat(t, asked, other); again != id {
			t.Fatalf("the second upgrade has changed the id from %s to %s", id, again)
		}
		slices.Concat(kept, rewritten).check(t, asked, other)

		// First the ring is still the one in the release's data_dir, so only the format can stop that sidecar.
		rewritten = c.data(2, "upgraded", 4)
		rewritten.write(t, asked)
		c.wantReleaseHarmless(t, release, old, rewritten, asked, other)

		// Then half of the keys are no longer where its data_dir says.
		c.change(t, present, asked, "cache", "drain", "c1")
		rewritten = c.data(2, "drained", 4)
		rewritten.write(t, other)
		c.wantReleaseHarmless(t, release, old, rewritten, asked, other)

		c.start(t, present, absent)
		if again := awaitNewestFormat(t, asked, other, absent); again != id {
			t.Fatalf("the return of %s has changed the id from %s to %s", absent.Name, id, again)
		}
		wantRing(t, "c1=draining c2=active", asked, other, absent)
		slices.Concat(kept, rewritten).check(t, absent, asked, other)
		rewritten = c.data(2, "returned", 4)
		rewritten.write(t, absent)
		rewritten.check(t, asked, other)
	})
}

// Guards the way from formats 2 and 3. Only the command takes it, also when the cluster is rebuilt from the markers,
// and in format 2 no table is cached. Afterwards a sidecar of the release, which would leave tokens, can commit
// nothing.
func TestClusterUpgradeFromLaterFormats(t *testing.T) {
	rig.Soak(t)
	outdated := slices.DeleteFunc(slices.Clone(releases), func(r release) bool { return r.format != 2 && r.format != 3 })
	forEachRelease(t, outdated, testUpgradeFromLaterFormat)
}

func testUpgradeFromLaterFormat(t *testing.T, release, present *build) {
	withAndWithoutCatalog(t, func(t *testing.T, catalog bool) {
		shardsOfFormat2 := catalog && release.format == 2
		c, old := newCluster(t, release, catalog)
		kept := slices.Concat(c.loaded(), c.data(1, "release", 10))
		kept.write(t, old)
		var indexes func() int // of tables that were sharded in format 2; the release moves rows by them
		if shardsOfFormat2 {
			indexes = c.createTwoTables(t)
			c.change(t, release, old, "table", "shard", "by_release", "--by", "id")
		}
		before := rig.Decode[identity](t, old.Page("/topology"))
		stop(t, old)
		current := c.add(t, present) // with an empty data_dir, and no peer to ask
		settle(t, current)
		if got := rig.Decode[identity](t, current.Page("/topology")); got != before || got.Format != release.format {
			t.Fatalf("the cluster was %+v, and has become %+v", before, got)
		}
		kept.check(t, current)
		if shardsOfFormat2 {
			wantRefusal(t, c.ask(t, present, current, "table", "cache", "users"), "ringside cluster upgrade")
			c.change(t, present, current, "table", "shard", "by_present", "--by", "id")
			if got, want := indexes(), 2*len(c.shardDSNs); got != want {
				t.Fatalf("the shards have %d indexes of ringside's in format 2, want %d", got, want)
			}
		}
		current.MustRun("cluster", "upgrade")
		if id := awaitNewestFormat(t, current); id != before.ID {
			t.Fatalf("the upgrade has changed the id from %s to %s", before.ID, id)
		}
		if shardsOfFormat2 {
			rig.Await(t, "the indexes are dropped", func() bool { return indexes() == 0 })
			c.change(t, present, current, "table", "cache", "users")
		}
		rewritten := c.data(2, "upgraded", 4)
		rewritten.write(t, current)
		c.wantReleaseShutOut(t, release, old, rewritten, current)
		slices.Concat(kept, rewritten).check(t, current)
	})
}

// wantReleaseShutOut is wantReleaseHarmless for a release that knows of formats, whose log must name the new one.
func (c *cluster) wantReleaseShutOut(
	t *testing.T, release *build, old *rig.Sidecar, data dataset, serving ...*rig.Sidecar,
) {
	t.Helper()
	rig.Await(t, "markers of format 4", func() bool {
		return !slices.ContainsFunc(c.Caches, func(server *localcluster.Cache) bool {
			return !strings.Contains(rig.DialRedis(t, server.Addr(), 0).Try("GET", "rs:ring"), "format4")
		})
	})
	c.wantReleaseHarmless(t, release, old, data, serving...)
	if log := old.Printed(); !regexp.MustCompile(`format[_ ]?4`).MatchString(log) {
		t.Errorf("the release does not say why it cannot serve:\n%s", log)
	}
}

// createTwoTables makes the tables by_release and by_present, and returns a count of ringside's indexes on them.
func (c *cluster) createTwoTables(t *testing.T) (indexes func() int) {
	t.Helper()
	for _, dsn := range c.shardDSNs {
		query(t, dsn, "create table public.by_release (id int primary key)")
		query(t, dsn, "create table public.by_present (id int primary key)")
	}
	return func() (n int) {
		for _, dsn := range c.shardDSNs {
			n += len(query(t, dsn, "select indexname::text from pg_indexes where indexname ~ '^by_.*_ringside_idx'"))
		}
		return n
	}
}

// wantRefusal wants exit code 1, and an error that has these words.
func wantRefusal(t *testing.T, r rig.Result, words string) {
	t.Helper()
	if r.Code != 1 || !regexp.MustCompile(`\b`+regexp.QuoteMeta(words)+`\b`).MatchString(r.Stderr) {
		t.Fatalf("got exit %d and %q, want exit 1 and an error that names %q", r.Code, r.Stderr, words)
	}
}

// awaitDeparture waits until no sidecar takes those that were stopped for alive.
func awaitDeparture(t *testing.T, stopped []string, sidecars ...*rig.Sidecar) {
	t.Helper()
	rig.Eventually(t, func() error {
		for _, s := range sidecars {
			for _, name := range stopped {
				if state := memberOf(t, s, name).State; state == "alive" || state == "suspect" {
					return fmt.Errorf("%s sees %s as %s", s.Name, name, state)
				}
			}
		}
		return nil
	})
}

// identity is what format 2 adds to /topology.
type identity struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
}

// awaitNewestFormat waits until the sidecars have one topology, of format 4, and returns the cluster's id.
func awaitNewestFormat(t *testing.T, sidecars ...*rig.Sidecar) (id string) {
	t.Helper()
	rig.Eventually(t, func() error {
		id = rig.Decode[identity](t, sidecars[0].Page("/topology")).ID
		for _, s := range sidecars {
			if got := rig.Decode[identity](t, s.Page("/topology")); got.ID == "" || got != (identity{4, id}) {
				return fmt.Errorf("%s has %+v, want format 4 and one id on all sidecars", s.Name, got)
			}
		}
		return nil
	})
	settle(t, sidecars...)
	return id
}

// wantReleaseHarmless starts a sidecar of the release with its old data_dir in an upgraded cluster. It may end. If it
// runs, it must answer each read with an error or the right value, and change neither data nor the cluster's state.
func (c *cluster) wantReleaseHarmless(
	t *testing.T, release *build, old *rig.Sidecar, data dataset, serving ...*rig.Sidecar,
) {
	t.Helper()
	settle(t, serving...)
	data.check(t, serving...)
	state, slots := c.sharedState(t, serving), c.foreignSlots(t, serving[0])

	old.Binary = release.binary
	if err := old.Launch(); err != nil {
		t.Fatal(err)
	}
	// Once as soon as it listens, when it knows only its data_dir, and once after it has had time to act by itself.
	for _, probes := range []int{0, probesToAct} {
		if awaitProbes(t, old, probes) {
			c.askRelease(t, old, data)
		}
	}
	t.Logf("the release has ended by itself: %v", !old.Running())
	stop(t, old)

	awaitDeparture(t, []string{old.Name}, serving...)
	data.check(t, serving...)
	c.awaitAgreement(t, serving[0])
	after := c.sharedState(t, serving)
	if gone, come := state.without(after), after.without(state); len(gone)+len(come) > 0 {
		t.Fatalf("while the release ran, %q became %q", gone, come)
	}
	if made := c.foreignSlots(t, serving[0]).without(slots); len(made) > 0 {
		t.Fatalf("the release has made the replication slots %q, which nobody reads", made)
	}
}

// probesToAct measures a sidecar's life by its own work. It probes a cache server five times a second, and without a
// catalog the release overtakes an epoch that it cannot get after five seconds.
const probesToAct = 35

var probeCount = regexp.MustCompile(`(?m)^ringside_cache_probe_seconds_count\{server="c2"\} (\d+)$`)

// awaitProbes waits until a sidecar takes clients and has probed c2 so often. It returns false if the sidecar ends.
func awaitProbes(t *testing.T, s *rig.Sidecar, want int) (running bool) {
	t.Helper()
	rig.Eventually(t, func() error {
		if running = s.Running(); !running {
			return nil
		}
		c, err := net.Dial("tcp", s.Redis)
		if err != nil {
			return err
		}
		_ = c.Close() // nothing was sent
		metrics, err := s.TryPage("/metrics")
		probes := 0
		if found := probeCount.FindStringSubmatch(metrics); found != nil {
			probes, err = strconv.Atoi(found[1])
		}
		if probes < want {
			return fmt.Errorf("%s has made %d probes of %d", s.Name, probes, want)
		}
		return err
	})
	return running
}

// askRelease reads all of data and tries to overwrite it. Each command has a connection of its own, since the sidecar
// may hold a command for seconds before it refuses it. A connection that ends is no wrong answer.
func (c *cluster) askRelease(t *testing.T, old *rig.Sidecar, data dataset) {
	t.Helper()
	var asking sync.WaitGroup
	ask := func(command string, allowed func(reply string) bool) {
		asking.Go(func() {
			if reply := send(old.RedisClient, command); !allowed(reply) {
				t.Errorf("the release answers %q with %s", command, reply)
			}
		})
	}
	for _, e := range data {
		ask(e.read, func(reply string) bool { return isError(reply) || reply == e.want })
	}
	asking.Wait()
	// A write that is acknowledged has either changed something or is lost, so each one must fail.
	for _, e := range c.data(2, "by-the-release", 4) {
		for _, write := range e.writes {
			ask(write, isError)
		}
	}
	asking.Wait()
	if c.catalog && c.format >= 2 {
		c.wantNoSQLWrite(t, old)
	}
	if t.Failed() {
		t.FailNow()
	}
}

// awaitAgreement waits until the shards are at a sidecar's epoch and the cache servers carry its cluster's id. They are
// not compared with an earlier look, since the serving sidecars may still have been bringing them up to date then.
func (c *cluster) awaitAgreement(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	rig.Eventually(t, func() error {
		topology := s.Page("/topology")
		epoch := strconv.FormatUint(rig.Decode[struct{ Epoch uint64 }](t, topology).Epoch, 10)
		for _, shard := range c.Shards {
			if got := query(t, shard.DSN(), "select epoch::text from ringside.view")[0]; got != epoch {
				return fmt.Errorf("shard %s is at epoch %s, %s at %s", shard.Name, got, s.Name, epoch)
			}
		}
		for _, server := range c.Caches {
			marker := rig.DialRedis(t, server.Addr(), 0).Try("GET", "rs:ring")
			if id := rig.Decode[identity](t, topology).ID; !strings.Contains(marker, id) {
				return fmt.Errorf("the marker of %s is %q, without the id %s", server.Name, marker, id)
			}
		}
		return nil
	})
}

// sharedState has the sidecars' topology, the catalog's epoch and the version of each shard's schema.
func (c *cluster) sharedState(t *testing.T, sidecars []*rig.Sidecar) set {
	t.Helper()
	state := set{}
	for _, s := range sidecars {
		state[s.Name+": topology "+memberOf(t, s, s.Name).Digest] = true
	}
	if c.catalog {
		state["catalog: epoch "+query(t, c.Catalog(), "select max(epoch)::text from ringside.catalog")[0]] = true
	}
	for _, shard := range c.Shards {
		version := query(t, shard.DSN(), "select max(version)::text from ringside.schema_version")[0]
		state[shard.Name+": schema "+version] = true
	}
	return state
}

// foreignSlots lists the replication slots other than those that a sidecar names as its cluster's.
func (c *cluster) foreignSlots(t *testing.T, s *rig.Sidecar) set {
	t.Helper()
	slots := set{}
	for _, shard := range c.Shards {
		for _, name := range query(t, shard.DSN(), "select slot_name::text from pg_replication_slots") {
			slots[name] = true
		}
	}
	for _, shard := range rig.Decode[struct{ Shards []struct{ Slot string } }](t, s.Page("/invalidation")).Shards {
		delete(slots, shard.Slot)
	}
	return slots
}

// wantNoSQLWrite tries to commit through the release's SQL port, to a table that has no keyspace and no guard.
func (c *cluster) wantNoSQLWrite(t *testing.T, old *rig.Sidecar) {
	t.Helper()
	home := c.shardDSNs[0]
	query(t, home, "create table if not exists public.visitors (n int)")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // the release may hold a login for query_wait
	defer cancel()
	_, err := tryQuery(ctx, old.DSN(), "insert into public.visitors values (1)")
	if rows := query(t, home, "select n::text from public.visitors"); err == nil || len(rows) > 0 {
		t.Fatalf("the release has committed %q: %v", rows, err)
	}
}
