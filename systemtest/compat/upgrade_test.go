package compat

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"ringside/internal/localcluster"
)

// Guards the one way out of format 1: it is refused while a sidecar of the release is alive, loses nothing, and leaves
// a sidecar of the release that comes back unable to do harm.
func TestClusterUpgrade(t *testing.T) {
	t.Parallel()
	withAndWithoutCatalog(t, func(t *testing.T, catalog bool) {
		release, present := builds(t, releases[0])
		c, old := newCluster(t, release, catalog)
		kept, rewritten := slices.Concat(c.loaded(), c.data(1, "release", 20)), c.data(2, "release", 4)
		slices.Concat(kept, rewritten).write(t, old)
		asked, other, absent := c.add(t, present), c.add(t, present), c.add(t, present)
		settle(t, old, asked, other, absent)
		slices.Concat(kept, rewritten).check(t, old, asked)

		wantRefusal(t, c.ask(t, present, asked, "cluster", "upgrade"), old.Name)
		needsFormat2 := c.ask(t, present, asked, "cache", "set", "c1", "--plain-keys", "keep")
		wantRefusal(t, needsFormat2, "ringside cluster upgrade")
		newFormatCheck(t, release).check(t, old, asked, other, absent)

		stop(t, absent, old)
		awaitDeparture(t, []string{old.Name, absent.Name}, asked, other)
		settle(t, asked, other)
		c.upgrade(t, present, asked)
		id := awaitFormat2(t, asked, other)
		c.upgrade(t, present, other)
		if again := awaitFormat2(t, asked, other); again != id {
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
		if again := awaitFormat2(t, asked, other, absent); again != id {
			t.Fatalf("the return of %s has changed the id from %s to %s", absent.Name, id, again)
		}
		wantRing(t, "c1=draining c2=active", asked, other, absent)
		slices.Concat(kept, rewritten).check(t, absent, asked, other)
		rewritten = c.data(2, "returned", 4)
		rewritten.write(t, absent)
		rewritten.check(t, asked, other)
	})
}

// wantRefusal wants exit code 1, and an error that has these words.
func wantRefusal(t *testing.T, r result, words string) {
	t.Helper()
	if r.code != 1 || !regexp.MustCompile(`\b`+regexp.QuoteMeta(words)+`\b`).MatchString(r.stderr) {
		t.Fatalf("got exit %d and %q, want exit 1 and an error that names %q", r.code, r.stderr, words)
	}
}

func (c *cluster) upgrade(t *testing.T, b *build, s *localcluster.Sidecar) {
	t.Helper()
	if r := c.ask(t, b, s, "cluster", "upgrade"); r.code != 0 {
		t.Fatalf("cluster upgrade through %s: exit %d\n%s", s.Name, r.code, r.stderr)
	}
}

// awaitDeparture waits until no sidecar takes those that were stopped for alive.
func awaitDeparture(t *testing.T, stopped []string, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	eventually(t, func() error {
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

// awaitFormat2 waits until the sidecars have one topology, of format 2, and returns the cluster's id.
func awaitFormat2(t *testing.T, sidecars ...*localcluster.Sidecar) (id string) {
	t.Helper()
	eventually(t, func() error {
		id = decode[identity](t, get(t, sidecars[0], "/topology")).ID
		for _, s := range sidecars {
			if got := decode[identity](t, get(t, s, "/topology")); got.ID == "" || got != (identity{2, id}) {
				return fmt.Errorf("%s has %+v, want format 2 and one id on all sidecars", s.Name, got)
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
	t *testing.T, release *build, old *localcluster.Sidecar, data dataset, serving ...*localcluster.Sidecar,
) {
	t.Helper()
	settle(t, serving...)
	data.check(t, serving...)
	state, slots := c.sharedState(t, serving), c.foreignSlots(t, serving[0])

	c.prepare(release, old)
	if err := old.Launch(); err != nil {
		t.Fatal(err)
	}
	// Once as soon as it listens, when it knows only its data_dir, and once after it has had time to act by itself.
	for _, probes := range []int{0, probesToAct} {
		if awaitProbes(t, old, probes) {
			c.askRelease(t, old, data)
		}
	}
	t.Logf("the release has ended by itself: %v", hasEnded(old))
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
func awaitProbes(t *testing.T, s *localcluster.Sidecar, want int) (running bool) {
	t.Helper()
	eventually(t, func() error {
		if running = !hasEnded(s); !running {
			return nil
		}
		c, err := connect(s.Redis)
		if err != nil {
			return err
		}
		c.close()
		_, metrics, err := request(s, http.MethodGet, "/metrics", "", "")
		probes := 0
		if found := probeCount.FindSubmatch(metrics); found != nil {
			probes, err = strconv.Atoi(string(found[1]))
		}
		if probes < want {
			return fmt.Errorf("%s has made %d probes of %d", s.Name, probes, want)
		}
		return err
	})
	return running
}

func hasEnded(s *localcluster.Sidecar) bool {
	select {
	case <-s.Done():
		return true
	default:
		return false
	}
}

// askRelease reads all of data and tries to overwrite it. Each command has a connection of its own, since the sidecar
// may hold a command for seconds before it refuses it. A connection that ends is no wrong answer.
func (c *cluster) askRelease(t *testing.T, old *localcluster.Sidecar, data dataset) {
	t.Helper()
	var asking sync.WaitGroup
	ask := func(command []string, allowed func(reply string) bool) {
		asking.Go(func() {
			conn, err := connect(old.Redis)
			if err != nil {
				return
			}
			defer conn.close()
			if reply, err := conn.try(command...); err == nil && !allowed(reply) {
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
	if t.Failed() {
		t.FailNow()
	}
}

// awaitAgreement waits until the shards are at a sidecar's epoch and the cache servers carry its cluster's id. They are
// not compared with an earlier look, since the serving sidecars may still have been bringing them up to date then.
func (c *cluster) awaitAgreement(t *testing.T, s *localcluster.Sidecar) {
	t.Helper()
	eventually(t, func() error {
		topology := get(t, s, "/topology")
		epoch := strconv.FormatUint(decode[struct{ Epoch uint64 }](t, topology).Epoch, 10)
		for _, shard := range c.Shards {
			if got := query(t, shard.DSN(), "select epoch::text from ringside.view")[0]; got != epoch {
				return fmt.Errorf("shard %s is at epoch %s, %s at %s", shard.Name, got, s.Name, epoch)
			}
		}
		for _, server := range c.Caches {
			conn := dial(t, server.Addr())
			marker := conn.do(t, "GET", "rs:ring")
			conn.close()
			if id := decode[identity](t, topology).ID; !strings.Contains(marker, id) {
				return fmt.Errorf("the marker of %s is %q, without the id %s", server.Name, marker, id)
			}
		}
		return nil
	})
}

// sharedState has the sidecars' topology, the catalog's epoch and the version of each shard's schema.
func (c *cluster) sharedState(t *testing.T, sidecars []*localcluster.Sidecar) set {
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
func (c *cluster) foreignSlots(t *testing.T, s *localcluster.Sidecar) set {
	t.Helper()
	slots := set{}
	for _, shard := range c.Shards {
		for _, name := range query(t, shard.DSN(), "select slot_name::text from pg_replication_slots") {
			slots[name] = true
		}
	}
	for _, shard := range decode[struct{ Shards []struct{ Slot string } }](t, get(t, s, "/invalidation")).Shards {
		delete(slots, shard.Slot)
	}
	return slots
}
