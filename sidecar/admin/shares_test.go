package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"ringside/internal/each"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// threeServers is a topology of format 2 with three equal cache servers, as change leaves it.
func threeServers(t *testing.T, shards []topology.Shard, change func(*topology.Content)) *topology.Topology {
	t.Helper()
	var caches []topology.Cache
	for _, name := range []string{"c1", "c2", "c3"} {
		caches = append(caches, topology.Cache{Name: name, Addr: name + ":6379", Weight: 1, RunID: name, Gen: 1})
	}
	c := bootstrap(t, caches, shards).Content()
	c.Format, c.ID = topology.Format2, "0123456789abcdef0123456789abcdef"
	change(&c)
	top, err := topology.New(c)
	rig.Must(t, err)
	return top
}

func TestSharesAreThoseOfTheKeysThatGoToEachServer(t *testing.T) {
	kept := func(c *topology.Content) { c.Caches[1].State, c.Caches[1].Holds = topology.Down, true }
	givenUp := func(c *topology.Content) { c.Caches[1].State = topology.Down }
	whole := func(n int) func(*topology.Content) {
		return func(c *topology.Content) { c.Databases = []topology.Database{{Number: n, Server: "c2"}} }
	}
	thirds, halves, all := []int{33, 33, 33}, []int{50, 0, 50}, []int{0, 100, 0}
	for name, test := range map[string]struct {
		shards      []topology.Shard
		change      func(*topology.Content)
		main, plain []int // in percent
		failing     string
	}{
		"keep":                 {nil, kept, thirds, nil, "33% of the keys give errors"},
		"keep, with rows":      {smallShards(), kept, halves, thirds, "33% of the plain keys give errors"},
		"disposable":           {nil, givenUp, halves, nil, ""},
		"whole database 0":     {nil, whole(0), all, nil, "100% of the keys give errors"},
		"whole, with rows":     {smallShards(), whole(0), thirds, all, "100% of the plain keys give errors"},
		"whole database 3 too": {nil, whole(3), thirds, nil, "33% of the keys of database 0 and all keys of database 3 give errors"},
	} {
		t.Run(name, func(t *testing.T) {
			top := threeServers(t, test.shards, test.change)
			inPercent := func(share float64) int { return int(math.Round(100 * share)) }
			got := newRingAnswer(top)
			main := each.Map(got.Caches, func(c RingCache) int { return inPercent(c.Share) })
			plain := each.Map(got.PlainShares, func(s plainShare) int { return inPercent(s.Share) })
			if !slices.Equal(main, test.main) || !slices.Equal(plain, test.plain) {
				t.Errorf("shares %v and %v, want %v and %v", main, plain, test.main, test.plain)
			}
			down := []Problem{{Kind: CacheDown, Subject: "c2"}}
			if got := failingKeys(top, nil, down, "a1"); got != test.failing {
				t.Errorf("%q, want %q", got, test.failing)
			}

			s := newSetup(t, top)
			s.deps.Status = func(context.Context) Status { return NewStatus(down, nil) }
			page, _ := pageOfServer(t, s, "/ring")
			row, _ := rowOf(t, page, "c2")
			contains(t, page, test.failing)
			contains(t, row, percent(got.Caches[1].Share))
			if test.plain != nil {
				contains(t, row, fmt.Sprintf("known %s 1 ", percent(got.PlainShares[1].Share)))
			}
		})
	}
}

func TestTheSourceOfAHandoverFailsItsKeysUntilTheSwitch(t *testing.T) {
	top, err := topology.DrainCache(threeServers(t, nil, func(*topology.Content) {}), "c2")
	rig.Must(t, err)
	down := []Problem{{Kind: CacheDown, Subject: "c2"}}
	for step, want := range map[string]string{"open": "33% of the keys give errors", "handed": ""} {
		progress := []HandoverProgress{{From: "c2", Since: top.Epoch, Step: step}}
		if got := failingKeys(top, progress, down, "a1"); got != want {
			t.Errorf("%s: %q, want %q", step, got, want)
		}
	}
	down[0].SeenBy = []string{"a2"}
	if got := failingKeys(top, nil, down, "a1"); got != "" {
		t.Errorf("only another sidecar is cut off: %q", got)
	}
}

func TestAPreviewStartsFromTheSharesOfThePage(t *testing.T) {
	top := threeServers(t, nil, func(c *topology.Content) { c.Caches[1].State, c.Caches[1].Holds = topology.Down, true })
	got := rig.Decode[previewAnswer](t, get(newSetup(t, top).server(t), "/ring/preview?add=c4").Body.String())
	for i, c := range newRingAnswer(top).Caches {
		if s := got.Servers[i]; s.ShareBefore != c.Share || math.Round(100*s.ShareAfter) != 25 {
			t.Errorf("%+v, while /ring has the share %v", s, c.Share)
		}
	}
}
