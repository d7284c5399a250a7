package topology

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"ringside/ring"
)

// changer fails the test if a change is refused.
func changer(t *testing.T) func(*Topology, error) *Topology {
	return func(next *Topology, err error) *Topology {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
}

// threeServers are c1, which keeps its plain keys, and c2 and c3, which do not.
func threeServers() []Cache {
	return []Cache{
		{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1, PlainKeys: Keep},
		{Name: "c2", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
		{Name: "c3", Addr: "h3:1", Weight: 1, RunID: "r3", Gen: 1},
	}
}

func founded(t *testing.T) *Topology { return changer(t)(Found("id", threeServers(), nil, false)) }

func cacheNamed(t *Topology, name string) *Cache { return &t.Caches[t.CacheIndex(name)] }

func plainNames(t *Topology) []string {
	names := make([]string, ring.Vnodes)
	for v := range names {
		names[v] = t.plainOwnerName(uint16(v))
	}
	return names
}

func wantRefused(t *testing.T, words string) func(*Topology, error) {
	return func(_ *Topology, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("got %v, want a refusal with %q", err, words)
		}
	}
}

func outcomes(t *Topology, cancelled ...string) []Outcome {
	var all []Outcome
	for _, h := range t.Handovers {
		all = append(all, Outcome{Handover: h, Cancelled: slices.Contains(cancelled, h.From)})
	}
	return all
}

func TestModeOf(t *testing.T) {
	for _, test := range []struct {
		c         Cache
		unadopted bool
		mode      Mode
		why       KeepReason
	}{
		{Cache{Gen: 1}, false, Disposable, ""},
		{Cache{Gen: 1, Kept: HasAOF}, false, Keep, HasAOF},
		{Cache{Gen: 1, Kept: HasAOF, PlainKeys: Disposable}, false, Disposable, ""},
		{Cache{Gen: 1, PlainKeys: Keep}, false, Keep, ""},
		{Cache{}, false, Keep, NotMet},
		{Cache{PlainKeys: Disposable}, false, Disposable, ""},
		{Cache{Gen: 1, PlainKeys: Disposable}, true, Keep, NotAdopted},
	} {
		test.c.Name, test.c.Addr, test.c.Weight = "x", "x:1", 1
		top := changer(t)(Found("id", append(threeServers(), test.c), nil, test.unadopted))
		if mode, why := top.ModeOf(cacheNamed(top, "x")); mode != test.mode || why != test.why {
			t.Errorf("%+v: %s, %q", test, mode, why)
		}
	}
	must := changer(t)
	alone := must(Found("id", threeServers()[1:2], nil, false))
	grown := must(AddCache(alone, Cache{Name: "c4", Addr: "h4:1", Weight: 1}))
	grown = must(NoteKept(must(Activate(grown, map[string]string{"c4": "r4"})), map[string]KeepReason{"c2": HasAOF}))
	if mode, why := grown.ModeOf(cacheNamed(grown, "c2")); mode != Keep || why != OnlyServer {
		t.Errorf("a server that was the only one: %s, %q", mode, why)
	}
}

// Guards P9 and P3: its plain keys stay where they are, and its copies of rows do not.
func TestAServerThatIsDownHoldsItsShare(t *testing.T) {
	must, before := changer(t), founded(t)
	for name, dead := range map[string][]string{"c1": {"c1"}, "c2": nil} { // it keeps; it is not known to be dead
		down := must(TakeOut(before, []string{name}, dead))
		c := cacheNamed(down, name)
		if c.State != Down || !c.Reachable() || len(down.Handovers) > 0 || !slices.Equal(plainNames(down), plainNames(before)) {
			t.Fatalf("%s: %+v, hand-overs %v", name, c, down.Handovers)
		}
		for v := range uint16(1000) {
			if down.ownerName(v) == name || down.Lost(v) {
				t.Fatalf("%s: vnode %d has its rows on %s, lost %v", name, v, down.ownerName(v), down.Lost(v))
			}
		}
		calm := must(Finish(down, nil, true))
		wantRefused(t, "--lose-keys")(RemoveCache(calm, name))
		wantRefused(t, "--lose-keys")(DrainCache(calm, name))
		wantRefused(t, "--lose-keys")(WeighCache(calm, "c3", 2))
		if must(Rejoin(calm, []string{name})) != calm {
			t.Errorf("%s joins anew", name)
		}
		back := must(Readmit(calm, map[string]Process{name: {RunID: c.RunID}}))
		if now := cacheNamed(back, name); now.State != Active || now.Gen != back.Epoch || len(back.Handovers) > 0 || !slices.Equal(plainNames(back), plainNames(before)) {
			t.Errorf("%s is back as %+v, hand-overs %v", name, now, back.Handovers)
		}
		lost := must(LoseCache(calm, name))
		if v := slices.Index(plainNames(before), name); lost.CacheIndex(name) >= 0 || !lost.Lost(uint16(v)) {
			t.Errorf("%s is not given up: %+v", name, lost.Caches)
		}
	}
	silent := must(TakeOut(before, []string{"c2"}, nil))
	dead := must(MarkDown(silent, []string{"c2"}))
	v := uint16(slices.Index(plainNames(before), "c2"))
	if c := cacheNamed(dead, "c2"); c.Holds || !c.Superseded(Format2) || slices.Contains(plainNames(dead), "c2") || !dead.Lost(v) {
		t.Errorf("a dead one that is disposable: %+v", c)
	}
}

// Guards P3: the entries of a server whose data was replaced are not taken over into its new generation.
func TestARenewedServerHandsNoRowsOver(t *testing.T) {
	must := changer(t)
	caches := threeServers()
	caches[0].PlainKeys = ""
	for _, before := range []*Topology{founded(t), must(Bootstrap(caches, nil))} {
		next := must(Readmit(before, map[string]Process{"c2": {RunID: "r2", ReplID: "other"}}))
		if next.HandsOver(before.Epoch) || !next.ChangesRows(before.Epoch) || len(next.Handovers) > 0 {
			t.Errorf("format %d: %+v", before.Format(), next.Content().Former)
		}
		if cacheNamed(before, "c2").SameCopies(cacheNamed(next, "c2")) {
			t.Errorf("format %d: its copies still count", before.Format())
		}
		if before.Format() == Format1 && bytes.Contains(next.JSON(), []byte("repl_id")) {
			t.Errorf("format 1 has a field that its sidecars refuse: %.300s", next.JSON())
		}
	}
}

func TestAChangeIsTakenBack(t *testing.T) {
	must, before := changer(t), founded(t)
	wantRefused(t, "could be taken back")(Cancel(before))
	added := must(AddCache(before, Cache{Name: "c4", Addr: "h4:1", Weight: 1}))
	if must(Cancel(added)).CacheIndex("c4") >= 0 {
		t.Error("a server that has not joined stays")
	}
	for name, changed := range map[string]*Topology{
		"add":    must(Activate(added, map[string]string{"c4": "r4"})),
		"drain":  must(DrainCache(before, "c2")),
		"weight": must(WeighCache(before, "c1", 3)),
	} {
		cancelling := must(Cancel(changed))
		all := outcomes(cancelling, "c2") // only c2 has not switched
		if !cancelling.Ending() || must(Conclude(cancelling, all[1:], true)) != cancelling {
			t.Fatalf("%s: it ends before all hand-overs have", name)
		}
		back := must(Conclude(cancelling, all, false))
		if !slices.Equal(plainNames(back), plainNames(before)) || back.Ending() {
			t.Fatalf("%s: the ring is %+v", name, back.Caches)
		}
		for v := range ring.Vnodes {
			v, from := uint16(v), ""
			if h := changed.HandoverOf(v); h >= 0 && changed.Handovers[h].From != "c2" {
				from = changed.plainOwnerName(v)
			}
			if h := back.HandoverOf(v); (h >= 0) != (from != "") || h >= 0 && back.Handovers[h].From != from || back.Lost(v) {
				t.Fatalf("%s: vnode %d has hand-over %d of %v, and its keys are on %q", name, v, h, back.Handovers, from)
			}
		}
		if done := must(Conclude(back, outcomes(back), true)); done.Changing() || len(done.Caches) != 3 {
			t.Errorf("%s: in the end %+v", name, done.Caches)
		}
	}
}

func TestACancelledHandoverIsBegunAnew(t *testing.T) {
	must := changer(t)
	draining := must(DrainCache(founded(t), "c2"))
	again := must(Conclude(draining, outcomes(draining, "c2"), true))
	if want := (Handover{From: "c2", RunID: "r2", Since: again.Epoch}); !slices.Equal(again.Handovers, []Handover{want}) || !slices.Equal(again.handing.expand(), draining.handing.expand()) {
		t.Errorf("%v", again.Handovers)
	}
}

// Guards P9: a placement that changed under a driver would leave its copies unaccounted for.
func TestThePlacementStandsStillUnderAHandover(t *testing.T) {
	must := changer(t)
	draining := must(DrainCache(founded(t), "c1"))
	if away := must(MarkDown(draining, []string{"c1"})); away.Ending() || !slices.Equal(away.Handovers, draining.Handovers) {
		t.Errorf("a source that keeps is away: %v", away.Handovers)
	}
	if back := must(Readmit(draining, map[string]Process{"c1": {RunID: "again"}})); back.Handovers[0] != (Handover{From: "c1", RunID: "again", Since: 2}) {
		t.Errorf("it was restarted: %v", back.Handovers)
	}
	dead := must(MarkDown(draining, []string{"c2"}))
	if !dead.Ending() || !slices.Equal(plainNames(dead), plainNames(draining)) {
		t.Fatalf("a new owner is dead: %+v", dead.Caches)
	}
	next := must(Conclude(dead, outcomes(dead, "c1"), false))
	for v, was := range plainNames(founded(t)) {
		if v := uint16(v); next.plainOwnerName(v) != "c3" || (next.HandoverOf(v) >= 0) != (was == "c1") || next.Lost(v) != (was == "c2") {
			t.Fatalf("vnode %d of %s: hand-over %d, lost %v", v, was, next.HandoverOf(v), next.Lost(v))
		}
	}
}

func TestUpgradeAndIdentity(t *testing.T) {
	must := changer(t)
	caches := threeServers()
	caches[0].PlainKeys = ""
	old := must(Bootstrap(caches, nil))
	wantRefused(t, "ringside cluster upgrade")(SetPlainKeys(old, "c1", Keep))
	wantRefused(t, "ringside cluster upgrade")(Cancel(old))
	wantRefused(t, "ringside cluster upgrade")(BeginAdoption(old))
	wantRefused(t, "still being carried out")(Upgrade(must(DrainCache(old, "c1")), "id", nil, nil))

	up := must(Upgrade(old, "up", map[string]Mode{"c1": Keep, "c2": Auto}, map[string]Process{"c2": {RunID: "r2", Kept: HasAOF}}))
	if !up.KeepsPlainKeys(&up.Caches[0]) || !up.KeepsPlainKeys(&up.Caches[1]) || up.KeepsPlainKeys(&up.Caches[2]) || up.Changing() {
		t.Errorf("%+v", up.Caches)
	}
	if must(Upgrade(up, "other", nil, nil)) != up {
		t.Error("a second upgrade changes something")
	}
	later := must(WeighCache(old, "c1", 2)) // of the same epoch as the upgrade
	undecided := must(Found("", caches, nil, false))
	for _, test := range []struct {
		a, b       *Topology
		same, wins bool // a supersedes b
	}{
		{up, old, true, true}, {up, later, false, true}, {founded(t), old, false, true}, {up, founded(t), false, true},
		{later, old, true, true}, {old, undecided, false, true},
	} {
		a, err := Identify(test.a.Encode())
		b := test.b.Identity()
		if err != nil || a != test.a.Identity() || a.SameCluster(b) != test.same || b.SameCluster(a) != test.same {
			t.Errorf("%+v and %+v: %v", a, b, err)
		}
		if test.a.Supersedes(test.b) != test.wins || test.b.Supersedes(test.a) == test.wins {
			t.Errorf("%+v does not supersede %+v", a, b)
		}
	}
}

func TestKeysThatWaitForAdoptionHoldTheRingStill(t *testing.T) {
	must := changer(t)
	top := must(Found("id", threeServers(), nil, true))
	wantRefused(t, "cache adopt")(AddCache(top, Cache{Name: "c4", Addr: "h4:1"}))
	wantRefused(t, "cache adopt")(DrainCache(top, "c2"))
	wantRefused(t, "cache adopt")(WeighCache(top, "c2", 2))
	if down := must(MarkDown(top, []string{"c2"})); !cacheNamed(down, "c2").Holds {
		t.Error("a server is given up with keys that were there before")
	}
	drained := must(DrainCache(must(EndAdoption(top, nil)), "c2"))
	done := must(Conclude(drained, []Outcome{{Handover: drained.Handovers[0], Strays: Strays{Count: 2, Names: `"a", "b"`}}}, true))
	wantRefused(t, `2 keys that it does not own ("a", "b")`)(RemoveCache(done, "c2"))
}

func TestMarkerOfFormat2(t *testing.T) {
	const text = "12 9:cancelled 12:open id=ab as=c1 of=catalog found=1"
	m, err := ParseMarker(text)
	if err != nil || m.String() != text || m.Cluster != "ab" || m.Server != "c1" || m.Scope != "catalog" || !m.Found || m.Steps[9] != Cancelled {
		t.Errorf("%+v, %v", m, err)
	}
}
