package reconcile

import (
	"testing"
	"time"

	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// topologyHistory returns a sequence of topologies, by epoch:
//
//	1  c1, c2, c3        4  c4 active: takes rows from the others
//	2  c1 has restarted  5  c4 down
//	3  c4 is joining     6  c4 joining again
func topologyHistory(t *testing.T) map[uint64]*topology.Topology {
	t.Helper()
	var caches []topology.Cache
	for _, name := range []string{"c1", "c2", "c3"} {
		caches = append(caches, topology.Cache{Name: name, Addr: name + ":1", Weight: 1, RunID: "run " + name, Gen: 1})
	}
	all := map[uint64]*topology.Topology{}
	top, err := topology.Bootstrap(caches, []topology.Shard{{Name: "s1", Weight: 1, MaxConnections: 4}})
	step := func(next *topology.Topology, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		top = next
		all[top.Epoch] = top
	}
	step(top, err)
	step(topology.AdoptRuns(top, map[string]string{"c1": "run c1 anew"}))
	next, err := topology.Finish(top, top.Handovers, true)
	if err != nil {
		t.Fatal(err)
	}
	// Pretend that the change was finished within epoch 2, so that the epochs match the list above.
	c := next.Content()
	c.Epoch = 2
	step(topology.New(c))
	step(topology.AddCache(top, topology.Cache{Name: "c4", Addr: "c4:1", Weight: 1}))
	step(topology.Activate(top, map[string]string{"c4": "run c4"}))
	step(topology.MarkDown(top, []string{"c4"}))
	step(topology.Rejoin(top, []string{"c4"}))
	return all
}

func TestNextStep(t *testing.T) {
	const hold = 2 * time.Second
	warmAfter := rowroute.WarmAfter(hold)
	at := topologyHistory(t)
	view := func(epoch uint64, p shard.Phase, from uint64) shard.View {
		return shard.View{Epoch: epoch, Phase: p, From: from}
	}
	to := func(epoch uint64, p shard.Phase, withTopology bool) action {
		act := action{step: stepAdvance, view: shard.View{Epoch: epoch, Phase: p}}
		if withTopology {
			act.t = at[epoch]
		}
		return act
	}
	unfreeze := func(epoch uint64) action { return action{step: stepFollow, view: view(epoch, shard.Done, 0)} }
	for _, c := range []struct {
		name    string
		view    shard.View
		viewAge time.Duration
		target  uint64
		allHave bool
		warmed  bool
		want    action
	}{
		{"never heard", shard.View{}, time.Hour, 4, true, false, action{step: stepInstall}},
		{"as it should be", view(4, shard.Done, 3), time.Hour, 4, true, false, action{}},
		{"ahead, its topology is not known", view(9, shard.Done, 4), 0, 4, true, false, action{step: stepLearn}},
		{"ahead and changing", view(9, shard.Preparing, 4), time.Hour, 4, true, false, action{step: stepLearn}},

		{"its rows stay", view(2, shard.Done, 1), 0, 3, true, false,
			action{step: stepFollow, view: shard.View{Epoch: 3, Phase: shard.Done}, t: at[3]}},
		{"its rows stay: the others have not heard yet",
			view(2, shard.Done, 1), 0, 3, false, false, action{recheck: gracePoll}},
		{"rows change: the others have not heard yet", view(3, shard.Done, 2), 0, 4, false, false, action{recheck: gracePoll}},
		{"rows change", view(3, shard.Done, 2), 0, 4, true, false, to(4, shard.Preparing, true)},
		{"behind one that moves nothing and one that does",
			view(2, shard.Done, 1), 0, 4, true, false, to(4, shard.Preparing, true)},
		{"far behind", view(1, shard.Done, 0), 0, 4, true, false, to(4, shard.Preparing, true)},
		{"the one between needs a server that was lost",
			view(3, shard.Done, 2), 0, 5, true, false, to(5, shard.Preparing, true)},

		{"preparing, too early to warm", view(4, shard.Preparing, 3), warmAfter - 1, 4, true, false, action{recheck: 1}},
		{"preparing, for long enough to warm", view(4, shard.Preparing, 3), warmAfter, 4, true, false, action{step: stepWarm}},
		{"preparing, held, not warmed yet", view(4, shard.Preparing, 3), time.Hour, 4, true, false, action{step: stepWarm}},
		{"preparing, warmed, not held yet", view(4, shard.Preparing, 3), hold - 1, 4, true, true, action{recheck: 1}},
		{"preparing, held and warmed", view(4, shard.Preparing, 3), hold, 4, true, true, to(4, shard.Active, false)},
		{"preparing, former copies are lost, not held yet",
			view(2, shard.Preparing, 1), hold - 1, 2, true, false, action{recheck: 1}},
		{"preparing, held, former copies are lost",
			view(2, shard.Preparing, 1), hold, 2, true, false, unfreeze(2)},
		{"preparing, some former copies counted long ago",
			view(4, shard.Preparing, 1), warmAfter, 4, true, false, action{step: stepWarm}},
		{"preparing, held, no former copy ever counted here",
			view(4, shard.Preparing, 0), hold, 4, true, false, unfreeze(4)},
		{"active: warm from the start", view(4, shard.Active, 3), 0, 4, true, false, action{step: stepWarm}},
		{"active, held: not before they are closed",
			view(4, shard.Active, 3), time.Hour, 4, true, false, action{step: stepWarm}},
		{"active, warmed and closed by a peer, not held yet",
			view(4, shard.Active, 3), hold - 1, 4, true, true, action{recheck: 1}},
		{"active, held, warmed and closed", view(4, shard.Active, 3), hold, 4, true, true, to(4, shard.Done, false)},

		{"behind, but its own change first", view(2, shard.Preparing, 1), 0, 3, true, false, action{recheck: hold}},
		{"behind, its own phase held", view(2, shard.Preparing, 1), hold, 3, true, false, unfreeze(2)},
		{"a server is lost while preparing", view(4, shard.Preparing, 3), 0, 5, false, false, to(5, shard.Preparing, true)},
		{"a server is lost while active", view(4, shard.Active, 3), 0, 6, false, false, to(6, shard.Preparing, true)},
		{"after that", view(5, shard.Preparing, 3), hold, 5, true, false, unfreeze(5)},
	} {
		obs := observation{
			view: c.view, viewAge: c.viewAge, warmed: c.warmed,
			viewTopology: at[c.view.Epoch], target: at[c.target], allHave: c.allHave,
		}
		if got := nextStep(obs, hold); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
	// The shard was down when this sidecar started, and has an older version's schema.
	notInstalled := observation{view: view(4, shard.Done, 3), needsInstall: true, viewTopology: at[4], target: at[4]}
	if got := nextStep(notInstalled, hold); got != (action{step: stepInstall}) {
		t.Errorf("heard, but not set up from here: %+v", got)
	}
	for _, c := range []struct {
		from, target uint64
		targetAge    time.Duration
		waits        bool
	}{
		{2, 3, hold/8 - 1, true}, {2, 3, hold / 8, false}, // its rows stay
		{3, 4, propagationGrace - 1, true}, {3, 4, propagationGrace, false},
	} {
		obs := observation{
			view: view(c.from, shard.Done, 1), viewTopology: at[c.from], target: at[c.target], targetAge: c.targetAge,
		}
		if got := nextStep(obs, hold); (got == action{recheck: gracePoll}) != c.waits {
			t.Errorf("from %d to %d, known for %v: %+v", c.from, c.target, c.targetAge, got)
		}
	}
	for _, viewTTL := range []time.Duration{100 * time.Millisecond, time.Second, time.Minute} {
		after, hold := rowroute.WarmAfter(rowroute.PhaseHold(viewTTL)), rowroute.PhaseHold(viewTTL)
		if after <= viewTTL*9/8 || after >= hold {
			t.Errorf("with views that hold for %v entries are warmed after %v of %v", viewTTL, after, hold)
		}
	}
}

func TestAQuickFailoverOfTheOnlyServerFreezesRowsOnce(t *testing.T) {
	const hold = 2 * time.Second
	must := func(top *topology.Topology, err error) *topology.Topology {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	server := topology.Cache{Name: "c1", Addr: "a:1", Weight: 1, RunID: "a", Gen: 1}
	first := must(topology.Found("id", []topology.Cache{server}, []topology.Shard{{Name: "s1", Weight: 1}}, false))
	down := must(topology.Bypass(first, []string{"c1"}))
	moved := must(topology.SetAddr(down, "c1", "b:1", topology.SentinelRecord{}))
	back := must(topology.Readmit(moved, map[string]topology.Process{"c1": {RunID: "b"}}))
	view := shard.View{Epoch: down.Epoch, Phase: shard.Preparing, From: first.Epoch}
	for target, want := range map[*topology.Topology]action{
		moved: {recheck: hold},
		back:  {step: stepAdvance, view: shard.View{Epoch: back.Epoch, Phase: shard.Preparing}, t: back},
	} {
		if got := nextStep(observation{view: view, viewTopology: down, target: target}, hold); got != want {
			t.Errorf("epoch %d: %+v, want %+v", target.Epoch, got, want)
		}
	}
	// Guards P3: a reader with the first view may still use the copy on the former primary.
	if copies := back.Copies(shard.View{Epoch: back.Epoch, Phase: shard.Preparing, From: first.Epoch}, 0, 0); !copies.Frozen {
		t.Errorf("%+v", copies)
	}
}
