package keys

import (
	"slices"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// waits counts the commands that have waited for a hand-over.
const waits = "ringside_handover_waits_total"

// scanFrom goes on with a SCAN for at most so many pages. The cursor that it returns is 0 at the end.
func scanFrom(t *testing.T, client *redis.Client, cursor uint64, pages int) (names []string, next uint64) {
	for range pages {
		page, next, err := client.Scan(t.Context(), cursor, "", 200).Result()
		if err != nil {
			t.Errorf("SCAN: %v", err)
		}
		if names, cursor = append(names, page...), next; cursor == 0 {
			break
		}
	}
	return names, cursor
}

// allPages is more than a SCAN of these tests needs, even one that begins anew.
const allPages = 10_000

// distinct leaves out repetitions, which SCAN may give.
func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// askListings sends KEYS, DBSIZE and SCAN through every sidecar, each on a goroutine of asking, and checks the replies.
func (c *cluster) askListings(asking *sync.WaitGroup, want []string) {
	t := c.t
	for _, s := range c.Sidecars {
		asking.Go(func() {
			names, err := s.Client.Keys(t.Context(), "*").Result()
			if err != nil {
				t.Errorf("KEYS: %v", err)
			}
			wantSameKeys(t, "KEYS through "+s.Name, names, want)
		})
		asking.Go(func() {
			if n, err := s.Client.DBSize(t.Context()).Result(); err != nil || int(n) != len(want) {
				t.Errorf("DBSIZE through %s: %d, %v; want %d", s.Name, n, err, len(want))
			}
		})
		asking.Go(func() {
			names, _ := scanFrom(t, s.Client, 0, allPages)
			wantSameKeys(t, "SCAN through "+s.Name, distinct(names), want)
		})
	}
}

func (c *cluster) wantListed(want []string) {
	var asking sync.WaitGroup
	c.askListings(&asking, want)
	asking.Wait()
}

// deleteSome deletes a tenth of the dataset, and returns the rest.
func (c *cluster) deleteSome(data dataset) dataset {
	c.t.Helper()
	var doomed []string
	for keys := range slices.Chunk(data.keys(), 10) {
		doomed = append(doomed, keys[0])
	}
	rig.Must(c.t, c.asked.Client.Del(c.t.Context(), doomed...).Err())
	return data.without(doomed)
}

// Listings show each key once, and neither the copy nor the original of a key that a client has deleted.
func TestListingsDuringAHandOver(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, sidecars: 2})
	data := fill(t, c.asked.Client, manyKeys, 0)
	traps := []*trap{c.trapAt(copying), c.trapAt(beforeHold), c.trapAt(switched)}
	// One SCAN spans the whole change, with some pages at each step.
	spanning, cursor := scanFrom(t, c.asked.Client, 0, 5)

	drain := c.asked.Begin("cache", "drain", "c1", "--wait")
	for _, trap := range traps {
		trap.await()
		data = c.deleteSome(data)
		c.wantListed(data.keys())
		var names []string
		names, cursor = scanFrom(t, c.asked.Client, cursor, 4)
		spanning = append(spanning, names...)
		trap.release()
	}
	drain().Succeeds()

	if cursor == 0 {
		t.Fatal("the SCAN has ended before the change")
	}
	rest, _ := scanFrom(t, c.asked.Client, cursor, allPages)
	wantSameKeys(t, "what the SCAN has passed over", data.without(append(spanning, rest...)).keys(), nil)
	c.wantListed(data.keys())
	c.wantTidy()
}

// In the hold the destinations still have copies of the keys that were deleted just before it.
func TestListingsInTheHold(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, sidecars: 2})
	data := fill(t, c.asked.Client, manyKeys, 0)
	before := c.trapAt(beforeHold)
	drain := c.asked.Begin("cache", "drain", "c1", "--wait")
	before.await()
	data = c.deleteSome(data)
	catchingUp := c.trapAt(copying)
	before.release()
	catchingUp.await()

	var asking sync.WaitGroup
	defer asking.Wait()
	c.askListings(&asking, data.keys())
	rig.Await(t, "the listings wait for the end of the hold, or one is wrong", func() bool {
		return t.Failed() || !slices.ContainsFunc(c.Sidecars, func(s *rig.Sidecar) bool {
			return s.Metric(waits) < 3
		})
	})
	catchingUp.release()

	drain().Succeeds()
	c.wantListed(data.keys())
}

// H2: no key comes back after FLUSHDB, from a copy or from an original, and later writes stay.
func TestFlushDuringAHandOver(t *testing.T) {
	t.Parallel()
	for _, at := range []step{copying, beforeHold, held, sealed, switched} {
		t.Run(at.name, func(t *testing.T) {
			rig.SoakIf(t, at.name != held.name)
			t.Parallel()
			c := startCluster(t, layout{servers: 3, sidecars: 2})
			data := fill(t, c.asked.Client, manyKeys, 0)
			trap := c.trapAt(at)
			drain := c.asked.Begin("cache", "drain", "c1", "--wait")
			trap.await()

			flushed := make(chan error, 1)
			go func() { flushed <- c.Sidecars[1].Client.FlushDB(t.Context()).Err() }()
			if at.name == held.name || at.name == sealed.name {
				rig.Await(t, "the flush has met the hold", func() bool {
					return c.Sidecars[1].Metric(waits) > 0 || len(c.placement()) < len(data)
				})
				trap.release()
			}
			rig.Must(t, <-flushed)
			c.wantListed(nil)
			later := fill(t, c.asked.Client, 300, 1)
			trap.release()
			drain().Succeeds()

			c.wantListed(later.keys())
			c.wantReadable(later)
			c.wantTidy()
		})
	}
}
