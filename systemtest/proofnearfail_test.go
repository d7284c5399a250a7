package systemtest

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/systemtest/history"
)

// Guards the proof of the near cache: where writers do not wait for the lease and pushes are late, the same load and
// the same checks find stale reads of rows and of near plain keys, and of no other key.
func TestProofOfTheNearCacheCanFail(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	c, r := proofCluster(t, proofConfig(true)+unhurried.YAML()+"near_writes: nowait\n")
	p := newProof(t, c, r, 0)
	p.near = &nearRun{}
	(&schedule{p: p}).turnNearOn(second / 2) // a busy machine must renew it in time, over the slow paths
	// A push must be later than the writer's acknowledgement and the next read, which are slow on a busy machine. The
	// paths stall only now and then, since a constant delay of that length would starve the sidecar.
	const stall = second / 5
	for _, cache := range c.Caches {
		path := r.link(c.Sidecars[0].Name, cache.Name)
		rig.Background(t, 2*stall, func() {
			path.Hold(rig.ToClient)
			time.Sleep(stall)
			path.Heal()
		})
	}
	defer p.end()
	p.run()
	p.runPlain(func(string) bool { return true })
	p.runNear()

	stale := map[string]bool{} // by the start of the key
	rig.Within(t, searchLimit, "stale reads of rows and of plain keys are found", func() bool {
		time.Sleep(second) // a check is costly
		for _, v := range append(p.check(), p.checkReachablePlain()...) {
			start, _, _ := strings.Cut(v.Register, ":")
			if start += ":"; start != nearKeyspace+":" && start != nearPrefix {
				t.Fatalf("found in a key that is not near: %v", v)
			}
			if v.Kind == history.Stale && !stale[start] {
				stale[start] = true
				t.Logf("found: %v", v)
			}
		}
		return len(stale) == 2
	})
	p.end()
	p.tell()
}
