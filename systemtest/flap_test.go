package systemtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// everyFlap is a seed whose first eight steps pause, kill, add and drain a server, and add it while another is away.
const everyFlap = 9

// Guards P3 and P7 for any number of flaps: servers are paused, resumed, killed, started again, added and drained in a random order, again and again, under load, so that
// what happens to one comes while the ring still moves because of another. No read, of a row or of a plain key, is ever older than what was acknowledged.
// The schedule is fixed; RINGSIDE_FLAPS asks for a fresh one of that length, and RINGSIDE_SEED repeats one.
func TestMotionOfFlappingServers(t *testing.T) {
	seed, flaps := uint64(everyFlap), 8
	if text := os.Getenv("RINGSIDE_FLAPS"); text != "" {
		var err error
		if flaps, err = strconv.Atoi(text); err != nil {
			t.Fatal(err)
		}
		seed = rand.Uint64()
	} else {
		rig.Soak(t)
	}
	t.Parallel()
	if given, ok := givenSeed(t); ok {
		seed = given
	}
	t.Logf("RINGSIDE_SEED=%d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	c := own(t, nil)
	w := newWorkload(t, c, think)
	w.mayBeGone()
	w.run()
	defer w.end()
	hurt := "" // the server that is paused or dead; one at a time, as more than half may never be down
	paused := false
	heal := func() {
		s := c.Caches[0]
		for _, each := range c.Caches {
			if each.Name == hurt {
				s = each
			}
		}
		var err error
		if paused {
			err = s.Resume()
		} else {
			err = s.Restart(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		if !paused {
			wantOldKeys(t, s.Addr())
		}
		hurt = ""
	}
	added := false
	for range flaps {
		what := ""
		switch n := rnd.IntN(6); {
		case hurt != "" && n < 4:
			what = fmt.Sprintf("%s comes back", hurt)
			heal()
		case hurt == "" && n < 4:
			s := c.Caches[rnd.IntN(len(c.Caches))]
			hurt, paused = s.Name, n < 2
			what = fmt.Sprintf("%s dies (paused: %v)", hurt, paused)
			if !paused { // with what it holds now, which will be old when it comes back
				direct := rig.DialRedis(t, s.Addr(), 0)
				rig.Await(t, hurt+" has rows", func() bool { return len(direct.Client.Keys(t.Context(), "rs:*:user:*").Val()) > 1 })
				direct.Want("OK", "SAVE")
			}
			var err error
			if paused {
				err = s.Pause()
			} else {
				err = s.Kill()
			}
			if err != nil {
				t.Fatal(err)
			}
		case !added:
			what = "c4 is added"
			r := c.First().Run("cache", "add", "c4", c.Spares[0].Addr(), "--flush")
			added = r.Code == 0
			what += " " + strings.TrimSpace(r.Stdout+r.Stderr)
		default:
			what = "c4 is drained and removed"
			r := c.First().Run("cache", "drain", "c4", "--wait")
			if r.Code == 0 {
				r = c.First().Run("cache", "remove", "c4")
				added = r.Code != 0
			}
			what += " " + strings.TrimSpace(r.Stdout+r.Stderr)
		}
		t.Logf("%s %s", time.Now().Format("05.000"), what)
		time.Sleep(time.Duration(rnd.Int64N(int64(3500 * time.Millisecond))))
	}
	if hurt != "" {
		heal()
	}
	healed := time.Now()
	c.awaitSettled(t)
	t.Logf("all servers are back in their places %v after the last came back", time.Since(healed).Round(time.Millisecond))
	w.settle(t, time.Now())
	w.end()
	refused, last := 0, time.Time{}
	for n := range w.events {
		if e := &w.events[n]; e.code != "" {
			refused++
			if ended := e.begun.Add(e.took); ended.After(last) {
				last = ended
			}
		}
	}
	t.Logf("%d commands and pipelines, %d refused, the last one %v after the last came back", len(w.events), refused, last.Sub(healed).Round(time.Millisecond))
	for _, wrong := range w.wrong {
		t.Error(wrong)
	}
	w.readBack(t, c)
}

// wantOldKeys fails unless a cache server has started with more keys than ringside's marker.
func wantOldKeys(t *testing.T, addr string) {
	t.Helper()
	info := rig.DialRedis(t, addr, 0).Client.InfoMap(t.Context(), "persistence")
	if loaded, err := strconv.Atoi(info.Item("Persistence", "rdb_last_load_keys_loaded")); loaded < 2 {
		t.Fatalf("the server has come back with %d keys, so none can be stale: %v", loaded, errors.Join(info.Err(), err))
	}
}

// mayBeGone says that any plain key may be lost from now on.
func (w *workload) mayBeGone() {
	for _, it := range w.items {
		if it.id == 0 {
			it.gone.Store(true)
		}
	}
}
