package topology

import (
	"bytes"
	"slices"
	"testing"

	"ringside/ring"
)

// withDatabases returns threeServers, and q of weight 0, with whole databases on the given servers.
func withDatabases(t *testing.T, servers map[int]string) *Topology {
	var databases []Database
	for n, server := range servers {
		databases = append(databases, Database{Number: n, Server: server})
	}
	caches := append(threeServers(), Cache{Name: "q", Addr: "q:1", RunID: "rq", Gen: 1})
	return changer(t)(FoundWith("id", caches, nil, databases, false))
}

func serverOf(t *Topology, n int) string { return t.nameAt(t.DatabaseOf(n)) }

// completed concludes hand-overs until none is left.
func completed(t *testing.T, top *Topology) *Topology {
	t.Helper()
	for top.Changing() {
		top = changer(t)(Conclude(top, outcomes(top), true))
	}
	return top
}

func sources(t *Topology) (names []string) {
	for _, h := range t.Handovers {
		names = append(names, h.From)
	}
	slices.Sort(names)
	return names
}

// wantAt fails unless database n is assigned to server, and is moving from the server from, or at rest if that is "".
func wantAt(t *testing.T, top *Topology, n int, server, from string) {
	t.Helper()
	if was, _ := top.DatabaseMove(n); serverOf(top, n) != server || was != from {
		t.Fatalf("database %d is on %q from %q, want on %q from %q", n, serverOf(top, n), was, server, from)
	}
	if h := top.DatabaseHandover(n); n > 0 && ((h >= 0) != (from != "") || h >= 0 && top.Handovers[h].From != from) {
		t.Fatalf("database %d has hand-over %d of %v, want one from %q", n, h, top.Handovers, from)
	}
}

func TestADatabaseIsPlacedOnce(t *testing.T) {
	must := changer(t)
	draining := must(DrainCache(withDatabases(t, nil), "c2"))
	placed := must(draining.PlaceDatabase(3, "c3"))
	wantAt(t, placed, 3, "c3", "")
	if !slices.Equal(placed.Handovers, draining.Handovers) || must(placed.PlaceDatabase(3, "c1")) != placed {
		t.Errorf("hand-overs %v, or a second placement counts", placed.Handovers)
	}
	proposed := must(draining.ProposeDatabase(3, "c3"))
	if wantAt(t, proposed, 3, "", ""); proposed.ProposedFor(3) != "c3" || proposed.DatabaseGivenUp(3) {
		t.Errorf("%+v", proposed.content.Databases)
	}
	if must(proposed.PlaceDatabase(3, "c3")).ProposedFor(3) != "" {
		t.Error("the proposal outlives the placement")
	}
	decoded := must(Decode(must(WithKeyspaceEvents(placed, "")).Encode()))
	if wantAt(t, decoded, 3, "c3", ""); decoded.KeyspaceEvents == nil || placed.KeyspaceEvents != nil {
		t.Error("an empty notify-keyspace-events is not told from none")
	}
}

func TestRefusedChangesOfDatabases(t *testing.T) {
	must, top := changer(t), withDatabases(t, map[int]string{1: "c2", 2: "q"})
	caches := threeServers()
	caches[0].PlainKeys = ""
	old := must(Bootstrap(caches, nil))
	wantRefused(t, "cluster upgrade")(old.MoveDatabase(0, "c1"))
	wantRefused(t, "cluster upgrade")(old.PlaceDatabase(1, "c1"))
	wantRefused(t, "cluster upgrade")(WithKeyspaceEvents(old, "KEA"))
	if next := must(DrainCache(old, "c1")); bytes.Contains(next.JSON(), []byte("database")) {
		t.Errorf("format 1 has a field that its sidecars refuse: %.300s", next.JSON())
	}
	wantRefused(t, "no database 16")(top.MoveDatabase(16, "c1"))
	wantRefused(t, "no cache server c9")(top.MoveDatabase(1, "c9"))
	wantRefused(t, "can only be moved")(top.PlaceDatabase(0, "c1"))
	wantRefused(t, "still being carried out")(must(top.MoveDatabase(1, "c1")).MoveDatabase(2, "c1"))
	wantRefused(t, "cache adopt")(must(BeginAdoption(top)).MoveDatabase(1, "c1"))
	wantRefused(t, "no other active server")(DrainCacheAmong(top, "q", map[string]Offer{"c1": {Databases: 2}}))
	both := completed(t, must(MarkDown(must(top.PlaceDatabase(7, "q")), []string{"q"})))
	wantRefused(t, "holds databases 2, 7: bring it back, or give them up")(RemoveCache(both, "q"))
	for _, name := range []string{"c2", "q"} { // c2 is given up, q is kept
		away := completed(t, must(MarkDown(top, []string{name})))
		n := away.DatabasesOn(name)[0]
		wantRefused(t, "--lose-keys")(away.MoveDatabase(n, "c1"))
		wantRefused(t, "--lose-keys")(DrainCache(away, name))
		wantRefused(t, "--lose-keys")(RemoveCache(away, name))
		wantRefused(t, "not active")(away.MoveDatabase(3-n, name))
		wantRefused(t, "not in use")(away.PlaceDatabase(5, name))
		wantAt(t, must(away.MoveDatabase(3-n, "c1")), 3-n, "c1", serverOf(top, 3-n)) // it is not needed for this
	}
}

func TestDecodeRefusesBrokenDatabases(t *testing.T) {
	for words, databases := range map[string][]Database{
		"out of range":         {{Number: Databases, Server: "c1"}},
		"listed twice":         {{Number: 1, Server: "c1"}, {Number: 1, Server: "c2"}},
		"unknown cache server": {{Number: 1, Server: "c9"}},
		"names no hand-over":   {{Number: 1, Server: "c1", From: "c2", Since: 1}},
	} {
		c := founded(t).Content()
		c.Databases = databases
		wantRefused(t, words)(New(c))
	}
}

func TestDatabase0IsGatheredMovedAndSpread(t *testing.T) {
	must, spread := changer(t), withDatabases(t, nil)
	top := spread
	for _, step := range []struct {
		to, from string
		sources  []string
	}{
		{"c2", "", []string{"c1", "c3"}},
		{"q", "c2", []string{"c2"}},
		{"", "q", []string{"q"}},
	} {
		want := plainNames(spread)
		if step.to == "" {
			top = must(top.SpreadDatabase0())
		} else {
			top, want = must(top.MoveDatabase(0, step.to)), slices.Repeat([]string{step.to}, ring.Vnodes)
		}
		wantAt(t, top, 0, step.to, step.from)
		if _, moving := top.DatabaseMove(0); !moving || !slices.Equal(sources(top), step.sources) {
			t.Fatalf("to %q: moving %v, from %v", step.to, moving, sources(top))
		}
		if !slices.Equal(plainNames(top), want) || !slices.Equal(top.cacheOf, spread.cacheOf) || top.ChangesRows(1) {
			t.Fatalf("to %q: plain keys are elsewhere, or copies of rows move", step.to)
		}
		for _, name := range []string{step.to, step.from} {
			if name != "" && !top.KeepsPlainKeys(cacheNamed(top, name)) {
				t.Errorf("to %q: %s is not kept", step.to, name)
			}
		}
		top = completed(t, top)
	}
	if len(top.content.Databases) > 0 || top.RingDigest() != spread.RingDigest() {
		t.Errorf("in the end: %+v", top.content.Databases)
	}
}

// Guards P9 and P3: the keys stay on the server whatever its mode, and copies of rows fail over.
func TestTheServerOfAWholeDatabase0IsKept(t *testing.T) {
	must := changer(t)
	top := must(SetPlainKeys(withDatabases(t, map[int]string{0: "c2"}), "c2", Disposable))
	down := must(MarkDown(top, []string{"c2"}))
	if !cacheNamed(down, "c2").Reachable() || !slices.Equal(plainNames(down), plainNames(top)) ||
		slices.Contains(down.cacheOf, down.DatabaseOf(0)) || down.Lost(0) {
		t.Fatalf("%+v", down.Caches)
	}
	down = completed(t, down)
	wantRefused(t, "--lose-keys")(down.MoveDatabase(0, "c1"))
	wantRefused(t, "--lose-keys")(down.SpreadDatabase0())
	lost := must(LoseCache(down, "c2"))
	if wantAt(t, lost, 0, "c1", ""); !lost.Lost(0) || len(lost.Losses()) != 1 || len(lost.Handovers) > 0 {
		t.Errorf("given up: losses %v, hand-overs %v", lost.Losses(), lost.Handovers)
	}

	// Another server has no plain keys, so it is needed only to spread them.
	other := completed(t, must(MarkDown(top, []string{"c1"})))
	wantRefused(t, "would get a share")(other.SpreadDatabase0())
	wantAt(t, must(other.MoveDatabase(0, "c3")), 0, "c3", "c2")
	wantAt(t, must(must(RemoveCache(other, "c1")).SpreadDatabase0()), 0, "", "c2")
}

func TestWhichChangesOfServersMoveDatabases(t *testing.T) {
	must, top := changer(t), withDatabases(t, map[int]string{0: "c2", 1: "c2", 2: "c2", 3: "q"})
	added := must(AddCache(top, Cache{Name: "c4", Addr: "h4:1", Weight: 9, PlainKeys: Keep}))
	for name, next := range map[string]*Topology{
		"add":           must(Activate(added, map[string]string{"c4": "r4"})),
		"weight":        must(WeighCache(top, "q", 5)),
		"weight 0":      must(WeighCache(top, "c2", 0)),
		"another drain": must(DrainCache(top, "c3")),
	} {
		if !slices.Equal(next.content.Databases, top.content.Databases) || len(next.Handovers) > 0 {
			t.Errorf("%s: %+v, hand-overs %v", name, next.content.Databases, next.Handovers)
		}
	}

	draining := must(DrainCacheAmong(top, "c2", map[string]Offer{"c1": {Databases: 2}, "c3": {Databases: 16}}))
	wantAt(t, draining, 0, "c1", "c2")
	wantAt(t, draining, 1, "c1", "c2")
	wantAt(t, draining, 2, "c3", "c2")
	if len(draining.Handovers) != 1 || !slices.Equal(draining.MovingDatabases(draining.Handovers[0]), []int{1, 2}) {
		t.Errorf("hand-overs %v", draining.Handovers)
	}
	wantRefused(t, "still being carried out")(RemoveCache(draining, "c2"))
	must(RemoveCache(completed(t, draining), "c2"))
	if o, err := top.Preview(Proposal{CacheFleet, ProposeDrain, "c2", nil}); err != nil || len(o.Databases) != 3 {
		t.Errorf("the preview of the drain: %v", err)
	}

	leaving := must(RemoveCache(top, "q"))
	wantAt(t, leaving, 3, "c1", "q")
	if gone := must(Conclude(leaving, outcomes(leaving), false)); gone.CacheIndex("q") >= 0 || len(gone.Losses()) > 0 {
		t.Errorf("removed: %+v, losses %v", gone.Caches, gone.Losses())
	}
	stays := completed(t, must(Conclude(must(Cancel(leaving)), outcomes(leaving, "q"), true)))
	if wantAt(t, stays, 3, "q", ""); *cacheNamed(stays, "q") != *cacheNamed(top, "q") {
		t.Errorf("after a cancelled removal: %+v", cacheNamed(stays, "q"))
	}
}

func TestServerFor(t *testing.T) {
	top, fit, evicts := withDatabases(t, nil), Offer{Databases: 16}, Offer{Databases: 16, EvictsAll: true}
	for name, test := range map[string]struct {
		offers map[string]Offer
		want   string
	}{
		"kept first":          {map[string]Offer{"c1": fit, "c2": fit, "c3": fit}, "c1"},
		"not evicting before": {map[string]Offer{"c1": evicts, "c2": fit}, "c2"},
		"evicting if need be": {map[string]Offer{"c1": {Databases: 5}, "c3": evicts}, "c3"},
		"none":                {map[string]Offer{"c1": {Databases: 1}}, ""},
	} {
		if got := top.ServerFor(5, test.offers); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
	chosen := map[string]bool{}
	for n := range Databases {
		chosen[top.ServerFor(n, map[string]Offer{"c2": fit, "c3": fit, "q": fit})] = true
	}
	if len(chosen) != 3 {
		t.Errorf("equal servers do not share the databases: %v", chosen)
	}
}

func TestHowAMoveEnds(t *testing.T) {
	lose := func(name string) func(*Topology) (*Topology, error) {
		return func(t *Topology) (*Topology, error) { return LoseCache(t, name) }
	}
	die := func(name string) func(*Topology) (*Topology, error) {
		return func(t *Topology) (*Topology, error) { return MarkDown(t, []string{name}) }
	}
	for name, test := range map[string]struct {
		event        func(*Topology) (*Topology, error)
		switched     bool
		server, from string // afterwards
		lost         bool
	}{
		"the source dies, before the switch":      {die("c2"), false, "c3", "c2", false},
		"the source dies, after it":               {die("c2"), true, "c3", "", false},
		"the destination dies, before":            {die("c3"), false, "c3", "c2", false},
		"the destination dies, after":             {die("c3"), true, "c3", "", false},
		"it is cancelled, before":                 {Cancel, false, "c2", "", false},
		"it is cancelled, after":                  {Cancel, true, "c2", "c3", false},
		"the source is given up, before":          {lose("c2"), false, "", "", true},
		"the source is given up, after":           {lose("c2"), true, "c3", "", false},
		"the destination is given up, before":     {lose("c3"), false, "c2", "", false},
		"the destination is given up, after":      {lose("c3"), true, "", "", true},
		"an unrelated server is given up, before": {lose("q"), false, "c3", "c2", false},
	} {
		t.Run(name, func(t *testing.T) {
			must := changer(t)
			moving := must(withDatabases(t, map[int]string{1: "c2"}).MoveDatabase(1, "c3"))
			hit := must(test.event(moving))
			wantAt(t, hit, 1, "c3", "c2")
			end := must(Conclude(hit, []Outcome{{Handover: hit.Handovers[0], Cancelled: !test.switched}}, true))
			wantAt(t, end, 1, test.server, test.from)
			if lost := len(end.Losses()) > 0; lost != test.lost || end.DatabaseGivenUp(1) != (test.server == "") {
				t.Errorf("losses %v, given up %v", end.Losses(), end.DatabaseGivenUp(1))
			}
			if end.FirstServerOf(1) != "c2" {
				t.Errorf("its first server has become %q", end.FirstServerOf(1))
			}
		})
	}
}

// The source may have deleted a part of its keys since the switch, so a cancelled move must not fall back on it.
func TestALostDatabaseDoesNotGoBackToItsSource(t *testing.T) {
	must := changer(t)
	moving := must(withDatabases(t, map[int]string{1: "c2"}).MoveDatabase(1, "c3"))
	if end := completed(t, must(Cancel(must(LoseCache(moving, "c3"))))); !end.DatabaseGivenUp(1) {
		t.Errorf("%+v", end.content.Databases)
	}
}

func TestARemovalEndsWhenTheDatabaseCannotLeave(t *testing.T) {
	must := changer(t)
	hit := must(LoseCache(must(RemoveCache(withDatabases(t, map[int]string{1: "q"}), "q")), "c1"))
	end := must(Conclude(hit, outcomes(hit, "q"), true))
	if wantAt(t, end, 1, "q", ""); cacheNamed(end, "q").Leaving {
		t.Error("it is still to be removed")
	}
}

// The share of a disposable server fails over, and its database waits for it. The database is served again although the
// ring cannot change, because c1 is away.
func TestADisposableServerServesItsDatabaseAgain(t *testing.T) {
	must := changer(t)
	for _, runID := range []string{"r2", "restarted"} {
		top := must(WeighCache(withDatabases(t, map[int]string{1: "c2"}), "c3", 2))
		dead := must(MarkDown(completed(t, top), []string{"c2"}))
		if wantAt(t, dead, 1, "c2", ""); cacheNamed(dead, "c2").Reachable() || slices.Contains(plainNames(dead), "c2") {
			t.Fatalf("dead: %+v", cacheNamed(dead, "c2"))
		}
		joining := must(Rejoin(dead, []string{"c2"}))
		back := must(Readmit(joining, map[string]Process{"c2": {RunID: runID}}))
		if c := cacheNamed(back, "c2"); !c.Reachable() || c.State != Joining || back.HandsOver(dead.Epoch-1) {
			t.Fatalf("%s: %+v, or its copies of rows count again", runID, c)
		}
		blocked := completed(t, must(MarkDown(joining, []string{"c1"})))
		wantRefused(t, "is unreachable")(Activate(blocked, map[string]string{"c2": runID}))
		if !cacheNamed(must(Readmit(blocked, map[string]Process{"c2": {RunID: runID}})), "c2").Reachable() {
			t.Errorf("%s: the database waits for c1", runID)
		}
		joined := completed(t, must(Activate(completed(t, back), map[string]string{"c2": runID})))
		if wantAt(t, joined, 1, "c2", ""); !slices.Equal(plainNames(joined), plainNames(top)) {
			t.Errorf("%s: its share is not back", runID)
		}
	}
}

func TestACancelledAdditionKeepsAServerThatHasGotADatabase(t *testing.T) {
	must := changer(t)
	added := must(AddCache(withDatabases(t, nil), Cache{Name: "c4", Addr: "h4:1", Weight: 1, PlainKeys: Keep}))
	joined := must(Activate(added, map[string]string{"c4": "r4"}))
	if got := joined.ServerFor(1, map[string]Offer{"c2": {Databases: 16}, "c4": {Databases: 16}}); got != "c2" {
		t.Errorf("%s is chosen, which may yet be taken away", got)
	}
	back := completed(t, must(Cancel(must(joined.PlaceDatabase(1, "c4")))))
	wantAt(t, back, 1, "c4", "")
	wantAt(t, must(DrainCache(back, "c4")), 1, "c1", "c4")
}

func TestARingDigestCoversWhatKeysDoNotShow(t *testing.T) {
	must := changer(t)
	found := func(caches []Cache, databases ...Database) *Topology {
		return must(FoundWith("id", caches, nil, databases, false))
	}
	three, four := threeServers(), withDatabases(t, nil).Caches
	listed := found(three, Database{Number: 1, Server: "c1", Listed: true})
	for name, test := range map[string]struct {
		lost, configured *Topology
		other            bool
	}{
		"a database on the ring":        {withDatabases(t, map[int]string{1: "c1"}), found(three), false},
		"one on a listed server":        {withDatabases(t, map[int]string{1: "q"}), found(four), false},
		"one on a server that is added": {withDatabases(t, map[int]string{1: "q"}), found(three), true},
		"database 0 is whole":           {withDatabases(t, map[int]string{0: "c1"}), found(four), true},
		"a listed one":                  {listed, listed, false},
		"a listed one has moved":        {completed(t, must(listed.MoveDatabase(1, "c2"))), listed, true},
	} {
		next := must(Succeed(test.configured, Marker{Epoch: 9, Ring: test.lost.RingDigest()}))
		if next.RingLost() != test.other || !slices.Equal(next.content.Databases, test.configured.content.Databases) {
			t.Errorf("%s: ring lost %v, databases %+v", name, next.RingLost(), next.content.Databases)
		}
	}
}

func TestLocateInAWholeDatabase(t *testing.T) {
	top := withDatabases(t, map[int]string{1: "q"})
	for n, want := range map[int]string{1: "q", 2: ""} {
		if l, err := top.LocateIn(nil, n, []byte("k")); err != nil || l.Cache != want || !l.Whole || l.Database != n {
			t.Errorf("database %d: %+v, %v", n, l, err)
		}
	}
}
