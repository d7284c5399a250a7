package servers

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"ringside/internal/local/realbrowser"
	"ringside/internal/rig"
)

// These tests guard that the ring page, its JSON, the metrics and the commands tell the truth about each cache server.

// An observedCluster has three keep servers, of which c3 is behind a relay, and two sidecars.
type observedCluster struct {
	*cluster
	servers []*server
	toC3    *rig.Relay
}

func (r *fixture) startObserved(limits rig.Limits) observedCluster {
	servers := r.newServers(3)
	relay := rig.NewRelay(r, servers[2].addr, nil)
	plan := planAt(servers[0].addr, servers[1].addr, relay.Addr())
	plan.Limits = limits
	for i := range plan.Caches {
		plan.Caches[i].Keys = plainKeys("keep")
	}
	return observedCluster{r.start(plan, 2), servers, relay}
}

// cacheFigures is one cache server in the answer of /figures.
type cacheFigures struct {
	Requests float64 `json:"requests_per_second"`
	Errors   float64 `json:"errors_per_second"`
	Latency  float64 `json:"latency_ms"`
	HitRatio float64 `json:"hit_ratio"`
}

// awaitFigures waits until the figures of c1, c2 and c3 are right.
func (s *sidecar) awaitFigures(right func(c []cacheFigures) bool) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		got := rig.Decode[struct{ Caches []cacheFigures }](s.r, s.Page("/figures")).Caches
		if len(got) != 3 || !right(got) {
			return fmt.Errorf("the figures are %+v", got)
		}
		return nil
	})
}

// keepReading reads the keys through a sidecar until the test ends, and ignores the replies.
func (k keySet) keepReading(s *sidecar) {
	conn := &client{addr: s.addr}
	s.r.Cleanup(conn.close)
	rig.Background(s.r, 100*time.Millisecond, func() { _, _ = conn.send(k.reads()...) })
}

func TestEachServersLoadLeavesOutTheProbes(t *testing.T) {
	r := newFixture(t)
	c := r.startObserved(rig.Patient())
	s := c.first()
	s.awaitFigures(func(c []cacheFigures) bool { return c[0].Requests >= 0 && c[1].Requests >= 0 && c[2].Requests >= 0 })

	counts := func() (n [3]float64) {
		for i, name := range []string{"requests", "hits", "misses"} {
			n[i] = s.Metric("ringside_cache_server_" + name + "_total")
		}
		return n
	}
	before := counts()
	sessions("v1").write(c.sidecars[1].endpoint).want(c.sidecars[1].endpoint)
	newKeySet("absent", 100, "").wantGone(s.endpoint)
	rig.Eventually(r, func() error {
		got := counts()
		for i, want := range []float64{700, 300, 100} {
			// A new connection of an event loop reads the marker.
			if n := got[i] - before[i]; n < want-3 || n > want+30 {
				return fmt.Errorf("requests, hits and misses went from %v to %v", before, got)
			}
		}
		return nil
	})

	// The traffic leaves the figures only when all that they cover is idle time.
	s.awaitFigures(func(c []cacheFigures) bool {
		return !slices.ContainsFunc(c, func(f cacheFigures) bool { return f.Requests != 0 || f.HitRatio != -1 })
	})

	s.try(command{"LPUSH", sessions("").on(c.servers[0]).names[0], "wrong type"})
	rig.Must(r, equal(s.Metric("ringside_cache_server_errors_total", `server="c1"`, `reason="reply"`), 1))
	rig.Must(r, equal(s.Metric("ringside_cache_server_errors_total"), 1))

	newKeySet("{acme}", 2000, "").wantGone(s.endpoint)
	owner := rig.Decode[struct{ Cache string }](r, s.Page("/ring/lookup?key=acme")).Cache
	type hotTag struct{ Key, Cache string }
	if got := rig.Decode[struct{ Tags []hotTag }](r, s.Page("/hotkeys")).Tags; !slices.Equal(got, []hotTag{{"{acme}", owner}}) {
		t.Errorf("the hot tags are %v, want {acme} on %s", got, owner)
	}
}

func TestASlowServerAndADeadOneAreNamed(t *testing.T) {
	r := newFixture(t)
	c := r.startObserved(rig.Patient())
	s := c.first()
	keys := sessions("v1").write(s.endpoint)
	onC2 := keys.on(c.servers[1])

	c.toC3.Delay(250 * time.Millisecond) // in each direction
	s.awaitMetric(`ringside_cache_server_slow{server="c3"} 1`)
	s.awaitFigures(func(c []cacheFigures) bool { return c[2].Latency >= 500 })
	s.Run("status").Fails("cache server c3 is slow: a probe takes ")
	c.toC3.Heal()

	rig.Must(r, c.servers[1].Kill())
	c.awaitState("c2", "down")
	onC2.wantCacheDown(s.endpoint, "c2")
	lost := s.Metric("ringside_cache_server_errors_total", `server="c2"`, `reason="unreachable"`)
	rig.Must(r, equal(int(lost), len(onC2.names)))
	rig.Must(r, equal(math.Round(100*s.Metric("ringside_cache_server_plain_share", `server="c2"`)), 33))
	onC2.keepReading(s)
	c.sidecars[1].awaitFigures(func(c []cacheFigures) bool { // its own clients have had no error
		return c[0].Errors == 0 && c[1].Errors > 0 && c[1].Latency == -1 && c[2].Errors == 0
	})
	if page := s.Page("/ring?format=html"); !rig.ContainsAll(page, "33% of the keys give errors") {
		t.Error("the page does not say which part of the keys fails")
	}
	for _, name := range []string{"ring", "nodes"} {
		if out := s.MustRun(name); !regexp.MustCompile(`c2 .* down .* 33\.\d\d%`).MatchString(out) {
			t.Errorf("ringside %s:\n%s", name, out)
		}
	}
}

func TestAHandoverShowsItsTotalAndTheTimeLeft(t *testing.T) {
	const keys = 30_000
	r := newFixture(t)
	servers := r.newServers(2)
	toC2 := rig.NewRelay(r, servers[1].addr, nil)
	c := r.start(planAt(servers[0].addr, toC2.Addr()), 2)
	newKeySet("k", keys, "").write(c.first().endpoint)
	total := float64(len(servers[0].keys("k:*")))

	toC2.Delay(100 * time.Millisecond)
	wait := c.first().Begin("cache", "drain", "c1", "--wait")
	type handover struct {
		Total float64 `json:"keys_total"`
		ETA   float64 `json:"eta_seconds"`
	}
	for _, s := range c.sidecars { // only one of them drives it
		rig.Eventually(r, func() error {
			got := rig.Decode[struct{ Handovers []handover }](r, s.Page("/changes")).Handovers
			if len(got) != 1 || math.Abs(got[0].Total/total-1) > 0.25 || got[0].ETA <= 0 {
				return fmt.Errorf("%s says %+v of %v keys", s.Name, got, total)
			}
			return nil
		})
	}
	for _, name := range []string{"copied_keys", "expected_keys", "remaining_seconds"} {
		if got := c.first().Metric("ringside_handover_"+name, `from="c1"`); !(got > 0) {
			t.Errorf("ringside_handover_%s is %v", name, got)
		}
	}
	toC2.Heal()
	said := wait().Succeeds("c1 is drained, and can be removed").Stderr
	if !regexp.MustCompile(`keys from c1: copying, \d+ of about \d+, \w+ left`).MatchString(said) {
		t.Errorf("--wait has said:\n%s", said)
	}
}

// The page is opened once, and has to follow by itself. With -artifacts, the test keeps screenshots.
func TestThePageInABrowserDuringAFailure(t *testing.T) {
	r := newFixture(t)
	c := r.startObserved(nil)
	rig.Soak(t)
	s := c.first()
	tab, err := realbrowser.T(t).NewTab(realbrowser.Look{Width: 1280, Height: 900})
	rig.Must(r, err)
	rig.Must(r, tab.Open("http://"+s.Admin+"/ring"))
	await := func(selector, pattern string) {
		t.Helper()
		const matches = `((text) => /%s/.test(text) || text)(document.querySelector(%q).innerText.replace(/\s+/g, " "))`
		rig.Must(r, tab.Await(fmt.Sprintf(matches, pattern, selector)))
	}
	photograph := func(name string) {
		t.Helper()
		image, err := tab.Screenshot(true)
		rig.Must(r, err)
		rig.Must(r, os.WriteFile(filepath.Join(t.ArtifactDir(), name+".png"), image, 0o644))
	}
	const table = `[data-live="caches"]`

	keys := sessions("v1").write(s.endpoint)
	keys.names = append(keys.names, newKeySet("{acme}", 100, "").names...)
	keys.keepReading(s)
	await("#cache-share", `7[456]\.\d% of the lookups on the cache servers hit`)
	await(`[data-live="hot"]`, `\{acme\} c\d`)
	await("#verdict", `all is well$`)

	c.toC3.Delay(250 * time.Millisecond)
	await("#verdict", `cache server c3 is slow`)
	await(table, `c3 slow \S+ 0\/s [5-7]\d\d ms`)
	photograph("slow")
	c.toC3.Hold(rig.ToClient)
	await("header", `33% of the keys give errors`)
	await(table, `c3 down \S+ [1-9]\S*\/s`)
	c.toC3.Heal()
	await("#verdict", `all is well$`)

	rig.Must(r, c.servers[1].Kill())
	c.awaitState("c2", "down")
	await("header", `33% of the keys give errors`)
	await(table, `Requests Errors Latency Hit ratio .* c1 active [1-9]\S* 0\/s .* c2 down – [1-9]\S* – – 1 \S+ 33\.\d\d% .* c3 active`)
	photograph("dead")
	if complaints := tab.Complaints(); len(complaints) > 0 {
		t.Errorf("on the page: %q", complaints)
	}
}
