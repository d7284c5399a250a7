package topology

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/twempool"
)

func pooledTopology(t *testing.T) *Topology {
	t.Helper()
	pool := &twempool.Pool{Settings: twempool.Settings{Hash: twempool.FNV, Distribution: twempool.Ketama}}
	var caches []Cache
	for _, name := range []string{"c1", "c2", "c3"} {
		caches = append(caches, Cache{Name: name, Addr: name + ":1", Weight: 1, RunID: name, Gen: 1, PlainKeys: Disposable})
		pool.Members = append(pool.Members, twempool.Member{Cache: name, Server: twempool.Server{Name: name, Weight: 1}})
	}
	top, err := FoundWith("id", caches, nil, []Database{{Pool: pool}}, false)
	if err != nil {
		t.Fatal(err)
	}
	return top
}

// Guards that released builds refuse a topology with a pool, and that this build takes it for one of its own format.
func TestAPoolHasAHigherFormatOnlyInItsEncoding(t *testing.T) {
	top := pooledTopology(t)
	if want := `{"epoch":1,"format":5,"needs_a_build_that_knows_twemproxy":true,`; !bytes.HasPrefix(top.JSON(), []byte(want)) {
		t.Errorf("the encoding begins with %.80s", top.JSON())
	}
	decoded, err := Decode(top.Encode())
	if err != nil || decoded.Digest() != top.Digest() || decoded.Format() != NewestFormat {
		t.Fatalf("decoded: %v", err)
	}
	if id, err := Identify(top.Encode()); err != nil || id != top.Identity() {
		t.Errorf("identified as %+v: %v", id, err)
	}
}

// Guards that both proxies keep looking in the same places, whatever fails and whatever an operator asks for.
func TestAPoolHoldsTheRingStill(t *testing.T) {
	top := pooledTopology(t)
	down, err := MarkDown(top, []string{"c2"})
	if err != nil || !down.Caches[1].Holds || down.Caches[1].GivenUp != "" || !down.content.pool().Intact() {
		t.Fatalf("a dead disposable server: %+v, %v", down.Caches[1], err)
	}
	for name, change := range map[string]func() (*Topology, error){
		"add":            func() (*Topology, error) { return AddCache(top, Cache{Name: "c4", Addr: "c4:1", Weight: 1}) },
		"weight":         func() (*Topology, error) { return WeighCache(top, "c1", 2) },
		"drain":          func() (*Topology, error) { return DrainCache(top, "c1") },
		"whole":          func() (*Topology, error) { return top.MoveDatabase(0, "c1") },
		"remove":         func() (*Topology, error) { return RemoveCache(down, "c2") },
		"lose":           func() (*Topology, error) { return LoseCache(down, "c2") },
		"adopt, c2 down": func() (*Topology, error) { return EndAdoption(down, nil) },
	} {
		if _, err := change(); err == nil || !strings.Contains(err.Error(), "ringside cache adopt") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Guards the states of a pool's members, through a hand-over that fails, a cancel and a second adoption. A
// state is the range of the parts that are moving.
func TestThePoolGoesWithItsLastMember(t *testing.T) {
	top := pooledTopology(t)
	digests := []string{top.RingDigest()}
	step := func(want string, next *Topology, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		top = next
		var states []string
		if pool := top.content.pool(); pool != nil {
			for _, m := range pool.Members {
				states = append(states, fmt.Sprint(m.Moved, "-", m.FirstHeld()))
			}
		}
		if got := strings.Join(states, " "); got != want || top.Unadopted() != (want != "") {
			t.Fatalf("the members are %q, want %q; unadopted: %v", got, want, top.Unadopted())
		}
	}
	conclude := func(cancelled ...string) (*Topology, error) {
		var outcomes []Outcome
		for _, h := range top.Handovers {
			outcomes = append(outcomes, Outcome{Handover: h, Cancelled: slices.Contains(cancelled, h.From)})
		}
		return Conclude(top, outcomes, true)
	}

	next, err := EndAdoption(top, nil)
	step("0-1 0-1 0-1", next, err)
	digests = append(digests, top.RingDigest())
	if _, targets := top.Ledger(top.Handovers[0]); !slices.Equal(targets, []string{"c2", "c3"}) {
		t.Errorf("c1 hands over to %q", targets)
	}
	next, err = conclude("c2", "c3")
	step("1-2 0-1 0-1", next, err)
	next, err = Cancel(top)
	step("1-2 0-1 0-1", next, err)
	next, err = conclude("c3")
	step("2-2 1-1 0-0", next, err)
	if top.Changing() {
		t.Errorf("after the cancel there are the hand-overs %v", top.Handovers)
	}
	next, err = EndAdoption(top, nil)
	for _, want := range []string{
		"2-3 1-2 0-1", "3-4 2-3 1-2", "4-5 3-4 2-3", "5-6 4-5 3-4", "6-7 5-6 4-5", "7-8 6-7 5-6", "8-8 7-8 6-7", "8-8 8-8 7-8",
	} {
		step(want, next, err)
		next, err = conclude()
	}
	step("", next, err)
	if digests = append(digests, top.RingDigest()); len(slices.Compact(slices.Sorted(slices.Values(digests)))) != 3 {
		t.Errorf("the markers cannot tell the pool, its adoption and the ring apart: %q", digests)
	}
	if top.Changing() || bytes.Contains(top.JSON(), []byte("twemproxy")) {
		t.Errorf("at the end: %.300s", top.JSON())
	}
}
