package reconcile

import (
	"slices"
	"testing"
	"time"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// flapper is the record of the server "flaps" beside the healthy server "act", in virtual time.
type flapper struct {
	record
	now     time.Time
	in, out *topology.Topology
}

func newFlapper(t *testing.T) *flapper {
	act := topology.Cache{Name: "act", State: topology.Active, RunID: "r1", Gen: 1}
	return &flapper{
		record: record{downAfter: time.Second}, now: time.Unix(1000, 0),
		in:  topologyOf(t, act, topology.Cache{Name: "flaps", State: topology.Active, RunID: "r2", Gen: 1}),
		out: topologyOf(t, act, topology.Cache{Name: "flaps", State: topology.Down, Gen: 1}),
	}
}

// probe lets one ProbeInterval pass under a topology.
func (f *flapper) probe(top *topology.Topology, health cache.Health) {
	f.now = f.now.Add(ProbeInterval)
	f.update(probe{due: f.now, began: f.now, ended: f.now, health: health, server: top.Caches[1]}, false)
}

func (f *flapper) statuses() map[string]Status {
	return map[string]Status{"act": {HealthyFor: time.Hour, RunID: "r1"}, "flaps": f.status(f.now)}
}

// serve has the server in the ring for a while.
func (f *flapper) serve(d time.Duration) {
	for range d / ProbeInterval {
		f.probe(f.in, cache.Health{RunID: "r2"})
	}
}

// outage has the server fail and recover, and returns how long it is healthy until it may return.
func (f *flapper) outage() time.Duration {
	f.probe(f.out, cache.Health{RunID: "r2", Refuses: "READONLY"})
	for len(returning(f.out, &Tally{}, f.statuses())) == 0 {
		f.probe(f.out, cache.Health{RunID: "r2"})
	}
	return f.status(f.now).HealthyFor
}

func TestAServerThatFlapsStaysOutForLongerEachTime(t *testing.T) {
	f := newFlapper(t)
	var got []float64
	for _, inRing := range []time.Duration{
		time.Hour, time.Second, time.Minute, time.Second, time.Second, time.Second, time.Second,
		stableAfter - time.Second, stableAfter + time.Second, time.Second,
	} {
		f.serve(inRing)
		got = append(got, f.outage().Seconds())
	}
	if want := []float64{1, 2, 4, 8, 16, 32, 60, 60, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("it stays out for %v s, want %v", got, want)
	}
}

func TestAServerStaysOutOnlyWhileOthersServeItsKeys(t *testing.T) {
	f := newFlapper(t)
	changed := func(change func(*topology.Content)) *topology.Topology {
		content := f.out.Content()
		content.Format, content.ID = topology.Format2, "9f86d081884c7d65"
		change(&content)
		top, err := topology.New(content)
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	holding := changed(func(c *topology.Content) { c.Caches[1].Holds, c.Caches[1].RunID = true, "r2" })
	withDatabase := changed(func(c *topology.Content) {
		c.Databases = []topology.Database{{Number: 1, Server: "flaps", First: "flaps"}}
	})
	well := Status{HealthyFor: time.Hour, RunID: "r1"}
	for name, test := range map[string]struct {
		top   *topology.Topology
		other Status
		want  time.Duration
	}{
		"the others serve its share": {f.out, well, 7 * time.Second},
		"it holds its share":         {holding, well, 0},
		"it has a whole database":    {withDatabase, well, 0},
		"another server fails":       {f.out, Status{against: true}, 0},
	} {
		statuses := map[string]Status{"act": test.other, "flaps": {HealthyFor: time.Second, RunID: "r2", Outages: 4}}
		back := append(returning(test.top, &Tally{}, statuses), needNewGeneration(test.top, &Tally{}, statuses)...)
		left := StaysOut(test.top, &test.top.Caches[1], statuses)
		if left != test.want || slices.Contains(back, "flaps") != (test.want == 0) {
			t.Errorf("%s: it stays out for %v, want %v; %v come back", name, left, test.want, back)
		}
	}
}
