package balancer

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
)

// Round is the length of a round. Tests shorten it, and with it every wait below.
const Round = 5 * time.Second

// Fractions of a shard's target.
const (
	trigger   = 0.15 // an excess beyond it is corrected
	aim       = 0.05 // a move takes load from the shards that are beyond it
	leastGain = 0.04 // a move must lower the excess by it
)

// Allowances for chance, in standard deviations.
const (
	certain  = 3  // to act on an excess
	measured = 0  // to follow a move up
	possible = -1 // to go on watching one
)

// Waits, in rounds.
const (
	patienceRounds = int(20 * time.Second / Round) // an excess must last, before any doubling
	averageRounds  = int(2 * time.Minute / Round)  // older load fades from the average
	holdRounds     = int(10 * time.Minute / Round) // a moved vnode stays
	calmRounds     = int(10 * time.Minute / Round) // at least, before the patience is halved
	failureRounds  = int(time.Minute / Round)      // after a refusal or failure, before any doubling
	hourRounds     = int(time.Hour / Round)
)

const (
	maxDoublings  = 12 // of the patience, which is then about a day
	maxFollowUps  = 2  // moves that may finish what a first one has begun
	leastLoadRate = 20 // requests a second, below which no shard is in need
)

// memory is what the policy knows beyond the figures. It is saved after each round, for successors and for status.
type memory struct {
	Seen      int64          `json:"seen"`       // the balancer's last move whose end is accounted for
	Doublings int            `json:"doublings"`  // of the patience
	FollowUps int            `json:"follow_ups"` // that the present correction has left
	Excess    float64        `json:"excess"`     // that the last move was to correct
	Calm      int            `json:"calm"`       // rounds since a shard was overloaded
	Failures  int            `json:"failures"`   // in a row
	Pause     int            `json:"pause"`      // rounds in which no move is started
	Setback   string         `json:"setback"`    // the reason of the pause
	Held      map[int64]int  `json:"held"`       // by move: rounds for which its vnodes stay
	Full      map[string]int `json:"full"`       // by shard: rounds for which it gets nothing

	State admin.BalancerState `json:"state"`
	Why   string              `json:"why"`
	Hot   []admin.HotSpot     `json:"hot"`
}

// facts is what a round has found.
type facts struct {
	layout
	home     string // the home shard
	load     shardload.Load
	last     outcome // of the balancer's last move
	obstacle string  // why the load of this round does not count; empty: it does
}

// outcome is how a move stands. The zero value is no move.
type outcome struct {
	move  int64
	state catalog.PartState
	why   string // it has failed
}

// policy decides when to move. The zero value is that of a balancer that has just been switched on.
type policy struct {
	memory
	watch
	suspects map[string]int // by subject: rounds for which a hot spot that is not named yet has been one
}

// watch is the evidence of an imbalance.
type watch struct {
	layout  layout
	streaks []int          // by shard: rounds in a row in which it may have been overloaded
	sum     shardload.Load // of the rounds of the longest streak
	rounds  int            // in sum
	gaps    int            // rounds in a row with a silent sidecar
	cost    int            // rounds that the move is expected to take, once it was planned
}

// observe takes a round, and returns the shards for which a move is due, or nil. The caller then calls propose.
func (p *policy) observe(f facts) (due []bool) {
	p.age()
	p.account(f.last)
	if !p.usable(f) {
		return nil
	}
	at := p.withoutFull(f)
	round := divide(at, f.load, nil)
	if round.worst(certain) > max(p.Excess/2, trigger) {
		p.FollowUps = 0 // this is not what the last move has left, but a new imbalance
	}
	p.nameHotSpots(f, round)
	p.add(at, f.load, round.overloaded(trigger, possible))
	if slices.Max(p.streaks) == 0 {
		p.rest()
		p.endCorrection()
		p.say(admin.BalancerBalanced, "%s", balanced(at, round, p.Full))
		return nil
	}

	s := divide(at, p.sum, nil)
	over, worst := p.overloaded(s), -1
	due = make([]bool, len(over))
	for i := range over {
		due[i] = over[i] && p.streaks[i] >= p.patience()
		if over[i] && (worst < 0 || p.streaks[i] > p.streaks[worst]) {
			worst = i
		}
	}
	if worst < 0 || p.streaks[worst] < patienceRounds {
		p.rest()
	} else {
		p.Calm = 0
	}
	switch {
	case worst < 0:
		p.say(admin.BalancerBalanced, "no shard is further above its share than chance explains")
	case p.Pause > 0:
		p.sayPaused()
	case !due[worst]:
		p.say(admin.BalancerWatching, "shard %s has been at %.0f%% of its share for %v; a move starts if that lasts %v",
			at.shards[worst].Name, 100*s.have[worst]/s.share[worst], span(p.streaks[worst]), span(p.patience()))
	default:
		p.Excess = s.worst(0)
		return due
	}
	return nil
}

// overloaded reports which shards need a move. What a move has left beyond the trigger needs less evidence, since
// that shard is known to have been overloaded. Within the trigger nothing moves, also then.
func (p *policy) overloaded(s shares) []bool {
	if p.FollowUps == 0 {
		return s.overloaded(trigger, certain)
	}
	over := s.overloaded(aim, certain)
	for i, beyond := range s.overloaded(trigger, measured) {
		over[i] = over[i] && beyond
	}
	return over
}

// usable reports whether the load of a round counts, and else says why.
func (p *policy) usable(f facts) bool {
	var requests float64
	if f.obstacle == "" {
		for i, have := range f.load.ByShard(f.owners) {
			if f.shards[i].Weight > 0 {
				requests += have
			}
		}
	}
	switch {
	case f.last.move != 0 && !f.last.state.Ended():
		p.watch = watch{}
		p.say(admin.BalancerMoving, "move %d is under way", f.last.move)
	case f.obstacle != "":
		p.watch = watch{}
		p.say(admin.BalancerWaiting, "%s", f.obstacle)
	case len(f.load.Silent) > 0:
		// In a large fleet some sidecar is often just stopping, so a short gap does not end the streaks.
		if p.gaps++; p.gaps > patienceRounds {
			p.watch = watch{}
		}
		p.say(admin.BalancerWaiting, "the load is not fully known: no answer from %s", admin.FewNames(f.load.Silent))
	case f.load.Rate(requests) < leastLoadRate:
		p.watch, p.Hot, p.suspects = watch{}, nil, nil
		p.rest()
		p.endCorrection()
		p.say(admin.BalancerIdle, "the shards get %.0f requests a second, and fewer than %d are not worth a move",
			f.load.Rate(requests), leastLoadRate)
	default:
		return true
	}
	return false
}

// age counts down the waits.
func (p *policy) age() {
	p.Pause = max(0, p.Pause-1)
	countDown(p.Held)
	countDown(p.Full)
}

func countDown[K comparable](waits map[K]int) {
	for key := range waits {
		if waits[key]--; waits[key] <= 0 {
			delete(waits, key)
		}
	}
}

// account draws the consequences of the end of the balancer's last move, once.
func (p *policy) account(last outcome) {
	if last.move == p.Seen || !last.state.Ended() {
		return
	}
	p.Seen, p.watch = last.move, watch{}
	if p.Held == nil {
		p.Held = map[int64]int{}
	}
	p.Held[last.move] = holdRounds // some parts may be done whatever the outcome
	switch {
	case last.state == catalog.PartCancelled:
		p.Pause, p.Failures, p.Setback = hourRounds, 0, fmt.Sprintf("move %d was cancelled", last.move)
	case last.state == catalog.PartFailed:
		p.setBack(fmt.Sprintf("move %d has failed: %s", last.move, last.why))
	case p.FollowUps > 0:
		p.FollowUps, p.Failures = p.FollowUps-1, 0
	default:
		p.FollowUps, p.Failures, p.Doublings = maxFollowUps, 0, min(p.Doublings+1, maxDoublings)
	}
}

// endCorrection notes that no move is needed any more, and so that none is failing.
func (p *policy) endCorrection() {
	if p.FollowUps = 0; p.Failures > 0 {
		p.Failures, p.Pause = 0, 0
	}
}

// rest counts a round without a lasting excess. Only a calm much longer than the patience shortens the patience: load
// that alternates quickly enough to be ignored must not bring the moves back.
func (p *policy) rest() {
	if p.Calm++; p.Calm >= max(calmRounds, 4*patienceRounds<<p.Doublings) {
		p.Calm, p.Doublings = 0, max(0, p.Doublings-1)
	}
}

// patience returns for how many rounds a shard must be overloaded. A follow-up waits as long as the move before it.
func (p *policy) patience() int {
	doublings := p.Doublings
	if p.FollowUps > 0 {
		doublings = max(0, doublings-1)
	}
	return max(patienceRounds<<doublings, p.cost)
}

// withoutFull gives weight 0 to the shards that are below their share and have no room for more.
func (p *policy) withoutFull(f facts) layout {
	at := layout{slices.Clone(f.shards), f.owners}
	have := f.load.ByShard(f.owners)
	share := fill(f.shards, have, make([]float64, len(have)))
	for i, s := range f.shards {
		if p.Full[s.Name] > 0 && have[i] < (1+aim)*share[i] && weighted(at.shards) > 1 {
			at.shards[i].Weight = 0
		}
	}
	return at
}

func weighted(shards []ring.Node) int {
	return each.Count(shards, func(s ring.Node) bool { return s.Weight > 0 })
}

// add takes the load of a round, in which these shards may have been overloaded.
func (w *watch) add(at layout, load shardload.Load, over []bool) {
	if !slices.Equal(w.layout.shards, at.shards) || !slices.Equal(w.layout.owners, at.owners) {
		*w = watch{layout: at, streaks: make([]int, len(at.shards))}
	}
	for i := range over {
		if w.streaks[i]++; !over[i] {
			w.streaks[i] = 0
		}
	}
	if w.gaps = 0; slices.Max(w.streaks) <= 1 {
		w.sum = shardload.Load{Vnodes: slices.Clone(load.Vnodes), Fixed: slices.Clone(load.Fixed)}
		w.rounds, w.cost = 1, 0
		return
	}
	keep := 1.0
	if w.rounds++; w.rounds > averageRounds {
		keep = 1 - 1/float64(averageRounds)
	}
	for v, requests := range load.Vnodes {
		w.sum.Vnodes[v] = keep*w.sum.Vnodes[v] + requests
	}
	for i, requests := range load.Fixed {
		w.sum.Fixed[i] = keep*w.sum.Fixed[i] + requests
	}
}

// propose returns the vnodes that each shard should get, or nil. held marks the vnodes of the moves in Held.
func (p *policy) propose(due, held []bool) map[string][]uint16 {
	placed := plan(p.layout, p.sum, due, held)
	if placed != nil {
		return placed
	}
	p.endCorrection()
	why := "its load lies in too few vnodes"
	if len(p.Held) > 0 {
		why += fmt.Sprintf(", or in vnodes that were moved in the last %v", span(holdRounds))
	}
	p.say(admin.BalancerWaiting, "no move would relieve shard %s: %s", p.layout.shards[slices.Index(due, true)].Name, why)
	return nil
}

// worth reports whether the excess has lasted as long as the proposed move is expected to take, or an hour. A burst
// must not start a move that outlasts it many times.
func (p *policy) worth(takes time.Duration) bool {
	if p.cost = min(int(takes/Round), hourRounds); slices.Max(p.streaks) >= p.cost {
		return true
	}
	p.say(admin.BalancerWatching, "the move would take about %v, and starts if the excess lasts that long", span(p.cost))
	return false
}

// refused takes the reason why the proposed move was not started, and the shards that have no room for it.
func (p *policy) refused(why string, full []string) {
	for _, name := range full {
		if p.Full == nil {
			p.Full = map[string]int{}
		}
		p.Full[name] = hourRounds
	}
	p.setBack("the move was refused: " + why)
	p.sayPaused()
}

func (p *policy) setBack(why string) {
	const mostDoublings = 6
	p.Pause, p.Setback = min(failureRounds<<min(p.Failures, mostDoublings), hourRounds), why
	p.Failures++
}

func (p *policy) sayPaused() {
	p.say(admin.BalancerPaused, "%s; the next try is in %v", p.Setback, span(p.Pause))
}

func (p *policy) say(state admin.BalancerState, format string, args ...any) {
	p.State, p.Why = state, fmt.Sprintf(format, args...)
}

// balanced says why nothing is to be moved.
func balanced(at layout, s shares, full map[string]int) string {
	var limits []string
	for i, shard := range at.shards {
		if shard.Weight == 0 && full[shard.Name] > 0 {
			limits = append(limits, fmt.Sprintf("shard %s has no room within its max_size", shard.Name))
		} else if s.target[i] > (1+trigger)*s.share[i] {
			limits = append(limits, fmt.Sprintf("shard %s has more than its share in load that cannot be divided", shard.Name))
		}
	}
	if len(limits) > 0 {
		return strings.Join(limits, "; ") + "; the rest is balanced"
	}
	return fmt.Sprintf("no shard is more than %.0f%% above its share", 100*trigger)
}

func span(rounds int) time.Duration { return time.Duration(rounds) * Round }
