package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"ringside/internal/rig"
)

// startAtOnce starts that many sidecars at the same time and waits until everybody sees everybody.
func startAtOnce(t *testing.T, size int) []*node {
	t.Helper()
	begun := time.Now()
	first := prepare(t, "s01")
	nodes := []*node{first.run()}
	<-first.Ready()
	for i := 2; i <= size; i++ {
		n := prepare(t, fmt.Sprintf("s%02d", i), seeds(first.Addr()))
		nodes = append(nodes, n.run())
	}
	stopTogether(t, nodes)
	for _, n := range nodes {
		<-n.Ready()
	}
	whole(t, nodes, "after the start")
	t.Logf("%d sidecars see each other after %v", size, time.Since(begun).Round(time.Millisecond))
	return nodes
}

// whole waits until everybody sees everybody alive.
func whole(t *testing.T, nodes []*node, when string) time.Duration {
	t.Helper()
	return rig.Within(t, 90*time.Second, "everybody sees everybody "+when, func() bool {
		for _, n := range nodes {
			if n.countMembers(Alive) != len(nodes) {
				return false
			}
		}
		return true
	})
}

// bytesSent is what all nodes have sent so far.
func bytesSent(nodes []*node) (sum float64) {
	for _, n := range nodes {
		for _, transport := range []string{"packet", "stream"} {
			sum += testutil.ToFloat64(n.met.bytesSent.WithLabelValues(transport))
		}
	}
	return sum
}

// rate measures what a sidecar sends while something happens, in bytes per second.
func rate(nodes []*node, during func()) float64 {
	begun, before := time.Now(), bytesSent(nodes)
	during()
	return (bytesSent(nodes) - before) / float64(len(nodes)) / time.Since(begun).Seconds()
}

// With the settings of production: how soon a change is known to all of fifty, and what gossip costs them.
func TestFiftySidecars(t *testing.T) {
	rig.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		size := rig.Size(16, 50)
		nodes := startAtOnce(t, size)
		var took []time.Duration
		changing := rate(nodes, func() {
			for i := range 20 {
				h := Hint{Epoch: uint64(i + 1), Digest: fmt.Sprintf("%016x", i)}
				from := nodes[(i*17)%size]
				from.SetHint(h)
				took = append(took, rig.Within(t, time.Minute, "the hint is everywhere", func() bool {
					return !slices.ContainsFunc(nodes, func(n *node) bool { return n != from && n.hintOf(from.name) != h })
				}))
			}
		})
		slices.Sort(took)
		median := took[len(took)/2]
		if median > 5*time.Second { // half a second is what it is
			t.Errorf("half of the changes took more than %v", median)
		}

		// All at once: everybody votes against the same server, as when it dies.
		var voted time.Duration
		voting := rate(nodes, func() {
			votes := []string{"cache-1"}
			for _, n := range nodes {
				n.SetVotes(votes)
			}
			voted = rig.Within(t, 60*time.Second, "everybody has everybody's vote", func() bool {
				for _, n := range nodes {
					for _, m := range n.Members() {
						if !slices.Equal(m.Votes, votes) {
							return false
						}
					}
				}
				return true
			})
		})
		rig.Await(t, "all has been said often enough", func() bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool { return n.countQueued() > 0 })
		})
		idle := rate(nodes, func() { time.Sleep(5 * time.Second) })
		t.Logf("a change of one was known to all %d after %v (median of %d; slowest %v); votes of all after %v",
			size, median.Round(time.Millisecond), len(took), took[len(took)-1].Round(time.Millisecond), voted.Round(time.Millisecond))
		t.Logf("sent by each: %.0f bytes/s idle, %.0f during one change after the other, %.0f while all vote", idle, changing, voting)
	})
}

// A partition that lasts until each half has given up and forgotten the other heals without help.
func TestFiftySidecarsHeal(t *testing.T) {
	rig.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		size := rig.Size(16, 50)
		nodes := startAtOnce(t, size)
		left, right := nodes[:size/2], nodes[size/2:]
		split(left, right)
		begun := time.Now()
		// Each side finds out, and changes go on in it.
		nodes[0].SetHint(Hint{Epoch: 1, Digest: "left"})
		nodes[size-1].SetHint(Hint{Epoch: 1, Digest: "right"})
		nodes[size-1].SetVotes([]string{"cache-1"})
		gaveUp := rig.Within(t, 5*time.Minute, "each half has given up the other", func() bool {
			for _, n := range nodes {
				if n.countMembers(Alive) > size/2 {
					return false
				}
			}
			return true
		})
		time.Sleep(forgetDead)
		apart := time.Since(begun)

		mend(nodes)
		var healed time.Duration
		cost := rate(nodes, func() { healed = whole(t, nodes, "after the partition") })
		told := rig.Within(t, time.Minute, "each half knows what was said in the other", func() bool {
			for _, n := range nodes {
				first, _ := n.member("s01")
				last, _ := n.member(nodes[size-1].name)
				if first.Hint.Digest != "left" || last.Hint.Digest != "right" || !slices.Equal(last.Votes, []string{"cache-1"}) {
					return false
				}
			}
			return true
		})
		t.Logf("apart for %v, given up after %v; whole %v after the end, all told %v later; %.0f bytes/s sent by each meanwhile",
			apart.Round(time.Millisecond), gaveUp.Round(time.Millisecond), healed.Round(time.Millisecond), told.Round(time.Millisecond), cost)
	})
}
