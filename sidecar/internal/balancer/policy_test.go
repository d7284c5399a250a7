package balancer

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

// steady returns a round in which three equal shards get so many requests, on 100 vnodes each.
func steady(requests ...float64) facts {
	f := facts{layout: evenLayout(1, 1, 1), home: "s1"}
	f.load = shardload.Load{Seconds: Round.Seconds(), Vnodes: make([]float64, ring.Vnodes), Fixed: make([]float64, 3)}
	for v := range 300 {
		f.load.Vnodes[v] = requests[f.owners[v]] / 100
	}
	return f
}

// roundsUntilDue returns after how many such rounds a move is due, or 0 if none is within limit.
func roundsUntilDue(p *policy, f facts, limit int) int {
	for n := 1; n <= limit; n++ {
		if p.observe(f) != nil {
			return n
		}
	}
	return 0
}

func TestWhenAMoveIsDue(t *testing.T) {
	t.Parallel()
	skewed := steady(8000, 1000, 1000)
	changed := func(change func(f *facts)) facts {
		f := skewed
		change(&f)
		return f
	}
	for _, test := range []struct {
		name   string
		memory memory
		facts  facts
		rounds int
		state  admin.BalancerState
		why    string
	}{
		{name: "skewed", facts: skewed, rounds: 4},
		{name: "after two corrections", memory: memory{Doublings: 2}, facts: skewed, rounds: 16},
		{name: "10 % above", facts: steady(44000, 38000, 38000), state: admin.BalancerBalanced},
		{name: "10 % above, left by a move", memory: memory{Doublings: 1, FollowUps: 1, Excess: 1},
			facts: steady(44000, 38000, 38000), state: admin.BalancerBalanced},
		{name: "18 % above, of few requests, left by a move", memory: memory{Doublings: 1, FollowUps: 1, Excess: 1},
			facts: steady(236, 182, 182), rounds: 4},
		{name: "much above, just after a move", memory: memory{Doublings: 1, FollowUps: 1, Excess: 1},
			facts: skewed, rounds: 8},
		{name: "18 % above, of few requests", facts: steady(118, 91, 91), state: admin.BalancerBalanced, why: "chance"},
		{name: "negligible", facts: steady(70, 10, 10), state: admin.BalancerIdle, why: "18 requests a second"},
		{name: "a silent sidecar", facts: changed(func(f *facts) { f.load.Silent = []string{"a2"} }),
			state: admin.BalancerWaiting, why: "no answer from a2"},
		{name: "an obstacle", facts: changed(func(f *facts) { f.obstacle = "shard s2 is down" }),
			state: admin.BalancerWaiting, why: "shard s2 is down"},
		{name: "its own move", facts: changed(func(f *facts) { f.last = outcome{move: 3, state: catalog.PartRunning} }),
			state: admin.BalancerMoving, why: "move 3"},
		{name: "cancelled", facts: changed(func(f *facts) { f.last = outcome{move: 3, state: catalog.PartCancelled} }),
			state: admin.BalancerPaused, why: "move 3 was cancelled; the next try is in 58m25s"},
		{name: "failed", facts: changed(func(f *facts) { f.last = outcome{3, catalog.PartFailed, "why"} }), rounds: 13},
		{name: "failed again", memory: memory{Failures: 1},
			facts: changed(func(f *facts) { f.last = outcome{3, catalog.PartFailed, "rows differ"} }),
			state: admin.BalancerPaused, why: "move 3 has failed: rows differ; the next try is in 25s"},
	} {
		p := &policy{memory: test.memory}
		got := roundsUntilDue(p, test.facts, 20)
		if got != test.rounds || got == 0 && (p.State != test.state || !strings.Contains(p.Why, test.why)) {
			t.Errorf("%s: due after %d rounds; %s: %s", test.name, got, p.State, p.Why)
		}
	}
}

func TestWhatEndsAStreak(t *testing.T) {
	t.Parallel()
	skewed := steady(8000, 1000, 1000)
	silent, blocked, reweighed := skewed, skewed, skewed
	silent.load.Silent, blocked.obstacle, reweighed.layout = []string{"a2"}, "move 1 is under way", evenLayout(1, 1, 1)
	reweighed.shards[1].Weight = 2
	for name, test := range map[string]struct {
		between []facts
		rounds  int
	}{
		"nothing":        {nil, 1},
		"a short gap":    {[]facts{silent}, 1},
		"a long gap":     {slices.Repeat([]facts{silent}, 5), 4},
		"another move":   {[]facts{blocked}, 4},
		"an even round":  {[]facts{steady(3000, 3000, 3000)}, 4},
		"another weight": {[]facts{reweighed}, 4},
	} {
		p := &policy{}
		for _, f := range append([]facts{skewed, skewed, skewed}, test.between...) {
			if p.observe(f) != nil {
				t.Fatalf("%s: due too early", name)
			}
		}
		if got := roundsUntilDue(p, skewed, 10); got != test.rounds {
			t.Errorf("%s: due after %d more rounds, want %d", name, got, test.rounds)
		}
	}
}

func TestCalmShortensThePatience(t *testing.T) {
	t.Parallel()
	p := &policy{memory: memory{Doublings: 1, Calm: calmRounds - 1}}
	if p.observe(steady(3000, 3000, 3000)); p.patience() != patienceRounds {
		t.Errorf("the patience is %d rounds", p.patience())
	}
}

func TestALongMoveNeedsALongExcess(t *testing.T) {
	t.Parallel()
	p, f := &policy{}, steady(8000, 1000, 1000)
	roundsUntilDue(p, f, 4)
	if !p.worth(20*time.Second) || p.worth(time.Minute) {
		t.Fatal("an excess of 20 s is worth a move of 20 s, and none of a minute")
	}
	if got := roundsUntilDue(p, f, 20); got != 8 || !p.worth(time.Minute) {
		t.Errorf("due after %d more rounds", got)
	}
}

func TestAFullShardIsShownAndThenLeftOut(t *testing.T) {
	t.Parallel()
	p, f := &policy{}, steady(8000, 1000, 1000)
	roundsUntilDue(p, f, 4)
	p.refused("shard s2 has no room", []string{"s2"})
	w := warningsOf(p.memory)
	if len(w) != 1 || w[0].Kind != admin.BalancerFailing || !strings.Contains(w[0].Detail, "no room") {
		t.Errorf("warnings: %+v", w)
	}
	if got := roundsUntilDue(p, f, 20); got != failureRounds {
		t.Fatalf("due after %d rounds", got)
	}
	if placed := p.propose([]bool{true, false, false}, nil); len(placed) != 1 || len(placed["s3"]) < 40 {
		t.Errorf("placed %v", placed)
	}
}

func TestHotSpotsAreNamed(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(l *shardload.Load){
		`key "user:7" is too hot for any move to help`: func(l *shardload.Load) {
			l.Vnodes[1000], l.Keys = 9000, []shardload.Key{{ShardKey: "7", Row: "user:7", Vnode: 1000}}
		},
		`shard key "acme" is too hot for any move to help`: func(l *shardload.Load) {
			l.Fixed[1], l.Keys = 9000, []shardload.Key{{ShardKey: "acme", Override: "s2", Requests: 9000}}
		},
		"vnode 1000 is too hot for any move to help": func(l *shardload.Load) { l.Vnodes[1000] = 9000 },
		"the home tables overload shard s1":          func(l *shardload.Load) { l.Fixed[0], l.Home = 9000, 9000 },
	} {
		p, f := &policy{}, steady(1000, 1000, 1000)
		change(&f.load)
		for range patienceRounds {
			if len(p.Hot) > 0 {
				t.Errorf("%s: named too early", want)
			}
			p.observe(f)
		}
		if w := warningsOf(p.memory); len(w) != 1 || w[0].What != want || !strings.HasPrefix(w[0].Detail, "1800 requests") {
			t.Errorf("%s: %+v", want, w)
		}
		if p.observe(steady(1000, 1000, 1000)); len(p.Hot) > 0 {
			t.Errorf("%s: still named when it has cooled", want)
		}
	}
}

func TestObstacles(t *testing.T) {
	t.Parallel()
	top, err := topology.Bootstrap(nil, []topology.Shard{{Name: "s1", Weight: 1, DSN: "a"}, {Name: "s2", DSN: "b"}})
	if err != nil {
		t.Fatal(err)
	}
	edited := func(edit func(c *topology.Content)) *topology.Topology {
		c := top.Content()
		edit(&c)
		next, err := topology.New(c)
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	changing := edited(func(c *topology.Content) { c.Epoch, c.Former = 2, &topology.Former{Epoch: 1} })
	sharding := edited(func(c *topology.Content) {
		c.Format, c.ID = topology.Format2, "id"
		c.Tables = []topology.Table{
			{Name: "public.t", Kind: topology.HomeTable, Column: "id", Step: topology.TablePreparing, Flush: 1},
		}
	})
	for _, test := range []struct {
		top   *topology.Topology
		moves catalog.Activity
		down  string
		want  string
	}{
		{top, catalog.Activity{LatestMove: 4}, "s2", ""},
		{top, catalog.Activity{}, "s1", "shard s1 is down"},
		{top, catalog.Activity{Busy: 4, Open: true}, "", "move 4 is under way"},
		{top, catalog.Activity{Busy: 4}, "", "move 4 has just ended, and the load is measured anew"},
		{changing, catalog.Activity{}, "", "the ring of cache servers is changing"},
		{sharding, catalog.Activity{}, "", "table public.t is being changed"},
	} {
		if got := obstacle(test.top, test.moves, []string{test.down}); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}
