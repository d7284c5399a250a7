package systemtest

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringside/internal/rig"
)

// Changes of the ring in a proof. Many are refused, since a keep server is away or another change is under way, and
// some change nothing. So what counts is what the sidecars log as done.

var (
	loggedHandover = regexp.MustCompile(`plain keys have changed their owner.* keys=[1-9]`)
	loggedCancel   = regexp.MustCompile(`a hand-over is cancelled`)
	loggedCutOver  = regexp.MustCompile(`vnodes have changed their shard`)
)

// handoversPerMinute is how many hand-overs must carry plain keys while everything fails.
const handoversPerMinute = 1

// askAgain is after how long a command that was refused is repeated.
const askAgain = 400 * time.Millisecond

// handoversWanted includes that of firstHandover, which is all that a run of seconds can count on.
func handoversWanted(length time.Duration, lanes []lane) int {
	if !slices.ContainsFunc(lanes, func(l lane) bool { return l.name == "ring" }) {
		return 1
	}
	return 1 + int(handoversPerMinute*length.Minutes())
}

// logged counts the lines that the processes have printed of one kind.
func (p *proof) logged(line *regexp.Regexp) int {
	return len(line.FindAllStringIndex(p.c.Log.String(), -1))
}

// handovers counts those that have carried plain keys.
func (p *proof) handovers() int { return p.logged(loggedHandover) }

// changeRing makes a change, and takes some back: while keys are copied, or when they have changed their owner.
func (s *schedule) changeRing(rnd *rand.Rand) (string, error) {
	// A source of its own, so that what the seed gives does not depend on how often a change is refused.
	rnd = rand.New(rand.NewPCG(rnd.Uint64(), 0))
	cancel, aimed := rnd.IntN(3) == 0, rnd.IntN(2) == 0
	after := between(rnd, 0, time.Second) >> rnd.IntN(6)
	// Each failure of a cache server is a change too, and the ring is seldom free between two. So the next failure may
	// wait for this change, and then strikes its hand-over.
	patience := changePatience
	if aimed {
		patience = longPatience
		s.cacheFault.Lock()
	}
	admin, args, err := s.beginChange(rnd, patience)
	s.pause(after)
	if aimed {
		s.cacheFault.Unlock()
	}
	what := strings.Join(args, " ")
	if err != nil || !cancel {
		return "the ring is changed: " + what, err
	}
	return "a change of the ring is taken back: " + what, s.command(admin, []string{"cache", "cancel"})
}

// beginChange asks for a change of one server until a sidecar accepts it: failures leave only short gaps for that.
func (s *schedule) beginChange(rnd *rand.Rand, patience time.Duration) (*rig.Sidecar, []string, error) {
	name := []string{steadyCache, steadyCache, "c2", "c2", disposableCache, addedCache, addedCache}[rnd.IntN(7)]
	for end := time.Now().Add(patience); ; {
		admin := s.any(rnd)
		var args []string
		now, err := ringOf(admin)
		if err == nil {
			args = s.changeOf(name, now, rnd)
			err = s.command(admin, args)
		}
		if err == nil || time.Now().After(end) || !s.pause(askAgain) {
			return admin, args, err
		}
	}
}

// changeOf draws a command that changes a server's place in the ring as it is now.
func (s *schedule) changeOf(name string, now ringState, rnd *rand.Rand) []string {
	i := slices.IndexFunc(now.Caches, func(c cacheOf) bool { return c.Name == name })
	if i < 0 {
		return []string{"cache", "add", addedCache, s.p.c.Spares[0].Addr(), "--flush"}
	}
	switch c := now.Caches[i]; {
	case name == addedCache && c.State == "draining":
		return []string{"cache", "remove", name}
	case c.State == "draining":
		return []string{"cache", "weight", name, "1"}
	case name == addedCache, name == disposableCache, name != steadyCache && rnd.IntN(3) == 0:
		return []string{"cache", "drain", name}
	default:
		return []string{"cache", "weight", name, fmt.Sprint(1 + (c.Weight+rnd.IntN(heaviest-1))%heaviest)}
	}
}

// anyWeight draws a command that gives a server a weight, which also brings back one that is drained.
func (s *schedule) anyWeight(rnd *rand.Rand) []string {
	name, weight := s.p.c.Caches[rnd.IntN(len(s.p.c.Caches))].Name, 1+rnd.IntN(heaviest)
	if name == disposableCache {
		weight = 1
	}
	return []string{"cache", "weight", name, fmt.Sprint(weight)}
}

// firstHandover has plain keys change their owner under load before anything fails. The rows' part of that change
// takes longer, and meets the first failures.
func (s *schedule) firstHandover() {
	p := s.p
	p.t.Helper()
	p.awaitPlainWrites()
	s.change("cache", "weight", "c2", fmt.Sprint(heaviest))
	rig.Await(p.t, "plain keys are handed over", func() bool { return p.handovers() > 0 })
}

// lastChange shows that the cluster has recovered: it carries out changes, and leaves an operator nothing to see to.
func (s *schedule) lastChange() {
	s.p.t.Helper()
	s.change("cache", "weight", "c2", "1", "--wait")
	s.change("cache", "drain", "c2", "--wait")
	s.lastMove()
	rig.Eventually(s.p.t, func() error { return s.p.c.First().Run("status").Err() })
}

// change makes a change while nothing fails, once the cluster is ready for it.
func (s *schedule) change(args ...string) {
	s.p.t.Helper()
	s.p.c.awaitSettled(s.p.t)
	s.p.c.First().MustRun(args...)
}
