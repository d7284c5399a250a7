package systemtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// cacheState is what s says of a cache server: "" when it does not know it.
func cacheState(s *rig.Sidecar, name string) (state string, vnodes int) {
	r, err := ringOf(s)
	if err != nil {
		return "", 0
	}
	for _, c := range r.Caches {
		if c.Name == name {
			return c.State, c.Vnodes
		}
	}
	return "", 0
}

// steadyReads is a load of reads of warm rows, one after another on each connection at a fixed pace.
type steadyReads struct {
	stop  chan struct{}
	group sync.WaitGroup
	mu    sync.Mutex // guards the following
	took  []time.Duration
	wrong []string
}

func readSteadily(t testing.TB, c *cluster, rows, perSecond int) *steadyReads {
	t.Helper()
	r := &steadyReads{stop: make(chan struct{})}
	const conns = 20
	for i := range conns {
		w := dial(t, c.Sidecars[i%len(c.Sidecars)].Redis)
		r.group.Go(func() {
			pause := time.Second * conns / time.Duration(perSecond)
			for next := time.Now(); ; next = next.Add(pause) {
				select {
				case <-r.stop:
					return
				case <-time.After(time.Until(next)):
				}
				id := 1 + rand.IntN(rows)
				begun := time.Now()
				v, err := w.ask([]string{"GET", fmt.Sprintf("user:%d", id)})
				took := time.Since(begun)
				r.mu.Lock()
				r.took = append(r.took, took)
				if err != nil || !strings.HasPrefix(v[0].Text, fmt.Sprintf(`{"id":%d,`, id)) {
					r.wrong = append(r.wrong, fmt.Sprintf("user:%d: %v %v", id, v, err))
				}
				r.mu.Unlock()
				if err != nil {
					return
				}
			}
		})
	}
	t.Cleanup(r.end)
	return r
}

func (r *steadyReads) end() {
	select {
	case <-r.stop:
	default:
		close(r.stop)
	}
	r.group.Wait()
}

// lap returns the reads since the lap before and their 99th percentile.
func (r *steadyReads) lap() (reads int, p99 time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	took := r.took
	r.took = nil
	if len(took) == 0 {
		return 0, 0
	}
	slices.Sort(took)
	return len(took), took[len(took)*99/100]
}

// warm reads the first so many users until they stay cached. Once is not enough: what is read before somebody follows the shard's log is cached for a second only.
// Nor is every row filled on a busy machine. A few may be read from the shards at any time, by the sampler.
func (c *cluster) warm(t testing.TB, rows int) {
	t.Helper()
	w := dial(t, c.Sidecars[0].Redis)
	rig.Await(t, "rows stay cached", func() bool {
		before := c.rowsRead(t)
		for from := 1; from <= rows; from += 500 {
			args := []string{"MGET"}
			for id := from; id < from+500 && id <= rows; id++ {
				args = append(args, fmt.Sprintf("user:%d", id))
			}
			if reply := w.do(t, args...); !strings.HasPrefix(reply, "[") {
				t.Fatalf("MGET: %s", reply)
			}
		}
		loaded := c.rowsRead(t) - before
		t.Logf("warming: %d of %d rows were read from the shards", loaded, rows)
		if loaded <= rows/500 {
			return true
		}
		time.Sleep(1500 * time.Millisecond) // so that those have expired
		return false
	})
}

// Guards P2 and P5: while a cache server joins and is drained again, rows that were cached are read from the cache. What the shards have to read because of the change is
// at most two in a hundred of the rows that move, where a router by modulo would read three quarters of all rows anew, and a plain ring all that move. Readers hardly
// notice: nearly every row is where it is looked for at first, so that the 99th percentile is at most twice what it was.
// BenchmarkRingChange holds these figures; the test shows that entries are migrated, and that every read is right.
func TestMotionKeepsCachedRows(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	ringChanges(t)
}

// ringChangeCost is what a change of the ring costs a steady load of reads.
type ringChangeCost struct {
	slowdown float64 // the 99th percentile, as a multiple of that before
	missed   float64 // the share of reads that did not find their row in the first place they looked
	reloaded float64 // the share of the moved rows that were read from the shards
}

// ringChanges adds a cache server and drains it again. It returns the worse of the two changes for each figure.
func ringChanges(t testing.TB) (worst ringChangeCost) {
	const rows, perSecond = 50_000, 5000
	c := own(t, func(o *localcluster.Options) { o.Rows, o.Config = rows, patient })
	c.warm(t, rows)
	load := readSteadily(t, c, rows, perSecond)
	time.Sleep(3 * time.Second)
	before := c.rowsRead(t)
	load.lap()
	time.Sleep(4 * time.Second)
	reads, calm := load.lap()
	if quiet := c.rowsRead(t) - before; quiet > rows/20 { // hardly any, on a machine that does not stand still
		t.Fatalf("%d rows were read from the shards while nothing changed", quiet)
	}
	t.Logf("nothing changes: %d reads, p99 %v", reads, calm)

	spare := c.Spares[0]
	for _, change := range []struct {
		what string
		args []string
	}{
		{"add", []string{"cache", "add", "c4", spare.Addr(), "--wait"}},
		{"drain", []string{"cache", "drain", "c4", "--wait"}},
	} {
		before, missed := c.rowsRead(t), c.counted(t, "ringside_row_misses_total")
		load.lap()
		begun := time.Now()
		c.First().MustRun(change.args...)
		took := time.Since(begun)
		reads, p99 := load.lap()
		loaded := c.rowsRead(t) - before
		missed = c.counted(t, "ringside_row_misses_total") - missed
		moved := rows / 4
		t.Logf("%s: %v, %d reads, p99 %v (%.2f of before), %d not where they were looked for, %d rows read from the shards: %.2f%% of the %d that moved", change.what,
			took.Round(time.Millisecond), reads, p99, float64(p99)/float64(calm), missed, loaded, 100*float64(loaded)/float64(moved), moved)
		// One in a hundred is what it should be, or the 99th percentile is that of reads that have to look in two places. Before entries were taken over early it was one in ten.
		if 25*missed > reads {
			t.Errorf("%s: %d of %d rows were not where they were looked for at first", change.what, missed, reads)
		}
		// Two in a hundred is what it should be, and is on a machine that keeps up; where it stands still, views expire.
		if 10*loaded > moved {
			t.Errorf("%s: the shards read %d rows because of it", change.what, loaded)
		}
		worst.slowdown = max(worst.slowdown, float64(p99)/float64(calm))
		worst.missed = max(worst.missed, float64(missed)/float64(reads))
		worst.reloaded = max(worst.reloaded, float64(loaded)/float64(moved))
	}
	load.end()
	for _, wrong := range load.wrong {
		t.Error(wrong)
	}
	c.First().MustRun("cache", "remove", "c4")
	for _, s := range c.Sidecars {
		rig.Await(t, "c4 gone on "+s.Name, func() bool { state, _ := cacheState(s, "c4"); return state == "" })
	}
	return worst
}

// Guards P3 and P7: kill -9 of a Redis. Its rows are served by their shards at once, most sidecars agree that it is down, the others take its part over in
// equal shares, and when it comes back it is emptied before anybody reads it.
func TestMotionWhenAServerDies(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	cacheServerDies(t, quickPhases)
}

// cacheServerDies returns the longest read of a row of the dead server, and how long after the death the new
// placement was in use for writes.
func cacheServerDies(t testing.TB, config string) (slowest, failover time.Duration) {
	c := own(t, func(o *localcluster.Options) { o.Caches, o.Sidecars, o.Config = 6, 3, unhurried.YAML()+config })
	victim := c.Caches[1]
	var lost []string
	for id := 1; len(lost) < 40; id++ {
		key := fmt.Sprintf("user:%d", id)
		if lookup(t, c.Sidecars[0], key).Cache == victim.Name {
			lost = append(lost, key)
		}
	}
	conns := make([]*wire, len(c.Sidecars))
	for i, s := range c.Sidecars {
		conns[i] = dial(t, s.Redis)
		for _, key := range lost {
			conns[i].do(t, "GET", key)
		}
	}
	share := map[string]int{}
	r, err := ringOf(c.Sidecars[0])
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.Caches {
		share[s.Name] = s.Vnodes
	}
	if err := victim.Kill(); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	for n, key := range lost {
		begun := time.Now()
		if reply := conns[n%len(conns)].do(t, "GET", key); !strings.HasPrefix(reply, `{"id":`) {
			t.Errorf("%v after the death %s is %s", begun.Sub(killed), key, reply)
		}
		slowest = max(slowest, time.Since(begun))
	}
	t.Logf("%d rows of the dead server were served within %v of its death, each within %v", len(lost), time.Since(killed).Round(time.Millisecond), slowest)
	live := rig.Within(t, rig.Limit, "the new placement on all sidecars", func() bool {
		for _, s := range c.Sidecars {
			if state, vnodes := cacheState(s, victim.Name); state != "down" || vnodes != 0 {
				return false
			}
		}
		return true
	})
	for n, key := range lost[:6] {
		conns[n%len(conns)].want(t, ":0", "HSET", key, "name", "after")
	}
	failover = time.Since(killed)
	t.Logf("live everywhere after %v, rows written %v after the death", live, failover)
	if r, err = ringOf(c.Sidecars[1]); err != nil {
		t.Fatal(err)
	}
	var largest, sum float64
	for _, s := range r.Caches {
		if s.Name != victim.Name {
			extra := float64(s.Vnodes - share[s.Name])
			largest, sum = max(largest, extra), sum+extra
		}
	}
	if mean := sum / float64(len(r.Caches)-1); largest > 1.3*mean {
		t.Errorf("one server took over %.0f vnodes, the mean is %.0f", largest, mean)
	}

	witness := c.Caches[0]
	if err := victim.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	// As if it had come back with old data, among which is the marker that shows whose they are.
	marker := strings.Replace(dial(t, witness.Addr()).do(t, "GET", "rs:ring"), "as="+witness.Name, "as="+victim.Name, 1)
	dial(t, victim.Addr()).want(t, "OK", "MSET", "plain:stale", "from before", "rs:ring", marker)
	rig.Await(t, "the server back in its place", func() bool {
		for _, s := range c.Sidecars {
			if state, vnodes := cacheState(s, victim.Name); state != "active" || vnodes != share[victim.Name] {
				return false
			}
		}
		return true
	})
	dial(t, victim.Addr()).want(t, "(nil)", "GET", "plain:stale")
	for n, key := range lost[:6] {
		conns[n%len(conns)].want(t, "after", "HGET", key, "name")
	}
	return slowest, failover
}
