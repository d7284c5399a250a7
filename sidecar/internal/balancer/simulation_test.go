package balancer

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
)

// workload is the true popularity of keys, of which a policy sees only random samples.
type workload struct {
	vnodes []uint16  // by key
	upTo   []float64 // by key: the sum of the probabilities
}

// with adds keys that together get a fraction of the requests, key n in proportion to 1/n^skew.
func (w workload) with(vnodes []uint16, fraction, skew float64) workload {
	var sum, before float64
	for n := range vnodes {
		sum += math.Pow(float64(n+1), -skew)
	}
	if len(w.upTo) > 0 {
		before = w.upTo[len(w.upTo)-1]
	}
	w.vnodes, w.upTo = slices.Concat(w.vnodes, vnodes), slices.Clone(w.upTo)
	for n := range vnodes {
		before += fraction * math.Pow(float64(n+1), -skew) / sum
		w.upTo = append(w.upTo, before)
	}
	return w
}

// simulation is a cluster in which a move takes two rounds, and the policy has a successor after each.
type simulation struct {
	t      *testing.T
	random *rand.Rand
	layout
	policy   policy
	requests int // in a round
	round    int
	last     outcome
	ends     int // the round in which the last move does
	placed   map[string][]uint16
	moved    map[int64][]uint16
	movedIn  map[uint16]int // by vnode: the round of its last move
	started  []int          // rounds
}

func newSimulation(t *testing.T, requests int, weights ...uint32) *simulation {
	return &simulation{
		t: t, random: rand.New(rand.NewPCG(1, 2)), requests: requests, layout: evenLayout(weights...),
		moved: map[int64][]uint16{}, movedIn: map[uint16]int{},
	}
}

// evenLayout has the shards s1, s2, ..., which own vnodes in proportion to their weights.
func evenLayout(weights ...uint32) layout {
	var at layout
	var turns []uint16
	for i, w := range weights {
		at.shards = append(at.shards, ring.Node{Name: fmt.Sprint("s", i+1), Weight: w})
		turns = append(turns, slices.Repeat([]uint16{uint16(i)}, int(w))...)
	}
	for v := range ring.Vnodes {
		at.owners = append(at.owners, turns[v%len(turns)])
	}
	return at
}

// keysOn returns the vnodes of n random keys that are on a shard now.
func (s *simulation) keysOn(shard, n int) (vnodes []uint16) {
	for len(vnodes) < n {
		if v := uint16(s.random.Uint32()); int(s.owners[v]) == shard {
			vnodes = append(vnodes, v)
		}
	}
	return vnodes
}

// skewed returns a workload that gives each shard a fraction of the requests, on so many keys each.
func (s *simulation) skewed(keys int, skew float64, fractions ...float64) (w workload) {
	for shard, fraction := range fractions {
		if fraction > 0 {
			w = w.with(s.keysOn(shard, keys), fraction, skew)
		}
	}
	return w
}

func (s *simulation) run(rounds int, w workload) {
	load := shardload.Load{Seconds: Round.Seconds()}
	load.Vnodes, load.Fixed = make([]float64, ring.Vnodes), make([]float64, len(s.shards))
	for range rounds {
		if s.round++; s.round == s.ends {
			s.finishMove()
		}
		clear(load.Vnodes)
		for range s.requests {
			load.Vnodes[w.vnodes[sort.SearchFloat64s(w.upTo, s.random.Float64()*w.upTo[len(w.upTo)-1])]]++
		}
		if due := s.policy.observe(facts{layout: s.layout, load: load, last: s.last}); due != nil {
			s.startMove(due)
		}
	}
}

func (s *simulation) startMove(due []bool) {
	held := make([]bool, ring.Vnodes)
	for move := range s.policy.Held {
		for _, v := range s.moved[move] {
			held[v] = true
		}
	}
	if s.placed = s.policy.propose(due, held); s.placed == nil {
		return
	}
	s.started, s.ends = append(s.started, s.round), s.round+2
	s.last = outcome{move: s.last.move + 1, state: catalog.PartRunning}
	saved, err := json.Marshal(s.policy.memory)
	if err != nil {
		s.t.Fatal(err)
	}
	s.policy = policy{memory: recall(catalog.Balancer{Memory: saved})}
}

func (s *simulation) finishMove() {
	s.owners, s.last.state = slices.Clone(s.owners), catalog.PartDone
	for to, shard := range s.shards {
		for _, v := range s.placed[shard.Name] {
			if before, ok := s.movedIn[v]; ok && s.round-before < holdRounds {
				s.t.Fatalf("vnode %d was moved in round %d, and again in round %d", v, before, s.round)
			}
			if shard.Weight == 0 || s.shards[s.owners[v]].Weight == 0 {
				s.t.Fatalf("vnode %d goes from or to a shard of weight 0", v)
			}
			s.owners[v], s.movedIn[v], s.moved[s.last.move] = uint16(to), s.round, append(s.moved[s.last.move], v)
		}
	}
}

// expect checks the true fractions of the load, to within 15 % of each, and the number of moves so far.
func (s *simulation) expect(w workload, mostMoves int, want ...float64) {
	s.t.Helper()
	have, before := make([]float64, len(s.shards)), 0.0
	for key, v := range w.vnodes {
		have[s.owners[v]], before = have[s.owners[v]]+w.upTo[key]-before, w.upTo[key]
	}
	s.t.Logf("round %d: %.3f after moves in rounds %v; %s: %s", s.round, have, s.started, s.policy.State, s.policy.Why)
	for i := range want {
		if math.Abs(have[i]/want[i]-1) > 0.15 {
			s.t.Errorf("shard %s has %.3f of the load, want %.3f", s.shards[i].Name, have[i], want[i])
		}
	}
	if len(s.started) > mostMoves {
		s.t.Errorf("%d moves, want at most %d", len(s.started), mostMoves)
	}
}

// expectRest fails if anything moves, even when no vnode is held and the patience is at its shortest.
func (s *simulation) expectRest(w workload) {
	s.t.Helper()
	before := len(s.started)
	s.policy.Held, s.policy.Doublings = nil, 0
	if s.run(averageRounds+patienceRounds, w); len(s.started) > before {
		s.t.Errorf("moves go on, in rounds %v", s.started[before:])
	}
}

const third = 1.0 / 3

func TestSkewedLoadIsBalancedAndThenLeftAlone(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name           string
		weights        []uint32
		requests, keys int
		skew           float64
		from, to       []float64
		moves          int
	}{
		{"few keys", []uint32{1, 1, 1}, 2500, 100, 0, []float64{.8, .1, .1}, []float64{third, third, third}, 2},
		{"many keys", []uint32{1, 1, 1}, 2500, 50_000, 0, []float64{.8, .1, .1}, []float64{third, third, third}, 2},
		{"little load", []uint32{1, 1, 1}, 400, 300, 0, []float64{.8, .1, .1}, []float64{third, third, third}, 2},
		{"Zipf", []uint32{1, 1, 1}, 2500, 10_000, 1, []float64{.8, .1, .1}, []float64{third, third, third}, 2},
		{"weights", []uint32{1, 2, 5}, 2500, 5000, 0.5, []float64{.6, .3, .1}, []float64{.125, .25, .625}, 2},
		{"weight 0", []uint32{1, 1, 1}, 2500, 5000, 0, []float64{.5, .1, .4}, []float64{.3, .3, .4}, 2},
		{"even", []uint32{1, 1, 1}, 300, 1000, 0.8, []float64{third, third, third}, []float64{third, third, third}, 0},
		{"within the trigger", []uint32{1, 1, 1}, 2500, 1000, 0, []float64{.37, .32, .31}, []float64{.37, .32, .31}, 0},
		{"an idle shard among many", slices.Repeat([]uint32{1}, 9), 10_000, 2000, 0,
			slices.Repeat([]float64{.125}, 8), slices.Repeat([]float64{1. / 9}, 9), 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := newSimulation(t, test.requests, test.weights...)
			w := s.skewed(test.keys, test.skew, test.from...)
			if test.name == "weight 0" {
				s.shards[2].Weight = 0
			}
			s.run(18, w)
			s.expect(w, test.moves, test.to...)
			s.expectRest(w)
		})
	}
}

func TestAHotKeyIsNamedAndStaysWhileTheRestIsBalanced(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	s := newSimulation(t, 2500, 1, 1, 1)
	hot := s.keysOn(0, 1)
	w := s.skewed(2000, 0, .1, .38, .02).with(hot, .5, 0)
	s.run(24, w)
	s.expect(w, 2, .5, .25, .25)
	s.expectRest(w)
	if _, moved := s.movedIn[hot[0]]; moved || len(s.policy.Hot) != 1 || s.policy.Hot[0].Vnode != hot[0] {
		t.Errorf("vnode %d: moved %v, named %+v", hot[0], moved, s.policy.Hot)
	}
	if s.policy.State != admin.BalancerBalanced || !strings.Contains(s.policy.Why, "s1 has more than its share") {
		t.Errorf("%s: %s", s.policy.State, s.policy.Why)
	}
}

func TestAShardIsNotEmptiedForASmallGain(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 2500, 1, 1, 1)
	s.expectRest(s.skewed(2000, 0, .04, .05, .01).with(s.keysOn(0, 1), .9, 0))
}

func TestHotKeysAreSeparatedOnce(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	s := newSimulation(t, 2500, 1, 1, 1)
	w := s.skewed(2000, 0, 0, .05, .05).with(s.keysOn(0, 2), .9, 0)
	s.run(24, w)
	s.expect(w, 2, .45, .45, .1)
	s.expectRest(w)
}

func TestLoadInTooFewVnodesIsNotPassedAround(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	s := newSimulation(t, 1000, 1, 1, 1)
	w := s.skewed(1, 0, 0, .25, .25).with(s.keysOn(0, 2), .5, 0)
	if s.run(30, w); len(s.started) > 0 || !strings.Contains(s.policy.Why, "no move would relieve shard s1") {
		t.Errorf("moves in rounds %v; %s", s.started, s.policy.Why)
	}
}

func TestLoadThatShiftsIsFollowed(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	s := newSimulation(t, 2500, 1, 1, 1)
	s.run(24, s.skewed(3000, 0, .8, .1, .1))
	w := s.skewed(3000, 0, .1, .8, .1)
	s.run(36, w)
	s.expect(w, 4, third, third, third)
}

// The worst case: each time, the load turns to keys that lie on one shard just then, so that no placement helps.
func TestAlternatingLoadEndsTheMoves(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ phase, mostMoves int }{{3, 0}, {12, 3}, {30, 5}} {
		t.Run(fmt.Sprint(test.phase, " rounds"), func(t *testing.T) {
			t.Parallel()
			s := newSimulation(t, 500, 1, 1)
			rounds := 12 * test.phase
			for n := range 12 {
				s.run(test.phase, workload{}.with(s.keysOn(n%2, 200), .9, 0).with(s.keysOn(1-n%2, 200), .1, 0))
			}
			if len(s.started) > test.mostMoves || len(s.started) > 0 && slices.Max(s.started) > rounds/2 {
				t.Errorf("moves in rounds %v", s.started)
			}
		})
	}
}
