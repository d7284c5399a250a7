package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/internal/wait"
)

const (
	relayFollowers = 2
	relayedPolls   = "ringside_shard_relayed_polls_total"

	pollersPaused = "all pollers are paused"
	cacheFlushed  = "a Redis is flushed"
)

// proveRelay guards P3 for the sidecars that do not poll: while the pollers are paused and killed, the cache servers
// are flushed and fail, and the ring changes, no sidecar serves a stale row.
//
// The consistency is bounded, and no sidecar follows the log. So only the shard's answers keep a reader from a copy
// that a writer could not delete. The pollers get no writes: one that dies after a flush has removed its poison may
// leave an old copy, which package cache does not promise to prevent.
func proveRelay(t *testing.T, short time.Duration) {
	rig.Busy(t)
	seed, wanted := resultSeed(t), relayGoalOf(t, short)
	t.Logf("RINGSIDE_SEED=%d", seed)
	c, r := proofCluster(t, "invalidation: \"off\"\n", func(o *localcluster.Options) {
		o.Sidecars = wait.Pollers + relayFollowers
	})
	p := newProof(t, c, r, 0)
	p.readOnly, p.weak, p.unfollowed = wait.Pollers, true, true
	defer p.keepOutput()
	rig.Await(t, "answers are relayed", func() bool { return p.relayed() > 0 })
	before := p.relayed()
	p.runWith(proofReaders, proofWriters/4)
	defer p.end() // also after a Fatal
	defer p.keepState()

	s := &schedule{p: p, caches: c.Caches}
	s.start(seed, chosen(t, relayLanes))
	var checks checkPace
	for begun := time.Now(); !t.Failed(); {
		time.Sleep(second)
		past := time.Since(begun)
		if past > time.Minute && checks.due(p) {
			p.report(p.check())
		}
		if past > wanted.limit() || past > wanted.length && len(wanted.missing(s, p.relayed()-before)) == 0 {
			break
		}
	}
	s.end()
	p.end()
	relayed := p.relayed() - before
	p.settle()
	if !t.Failed() {
		p.finalReads()
		p.report(p.check())
	}
	p.tell()
	t.Logf("%d answers were relayed, and:\n%s", relayed, strings.Join(s.happened(), "\n"))
	if lacks := wanted.missing(s, relayed); len(lacks) > 0 {
		t.Errorf("too little: %s", strings.Join(lacks, ", "))
	}
}

// A relayGoal is what a run of proveRelay must have checked.
type relayGoal struct {
	goal
	answers  int64 // that the followers have taken
	failures int64 // of each kind
}

// relayGoalOf has a long run take a fifth of the time, as that of results does.
func relayGoalOf(t *testing.T, short time.Duration) relayGoal {
	g := proofGoal(t, false, short)
	if g.length >= time.Minute {
		g.length, g.reads, g.writes = max(g.length/5, time.Minute), g.reads/5, g.writes/20
	}
	return relayGoal{goal: g, answers: int64(g.length.Seconds()), failures: int64(g.length / (15 * second))}
}

func (g relayGoal) missing(s *schedule, answers int64) (lacks []string) {
	want := func(what string, got, least int64) {
		if got < least {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", got, least, what))
		}
	}
	want("reads", s.p.counted.reads.Load(), g.reads)
	want("writes", s.p.counted.acknowledged.Load(), g.writes)
	want("relayed answers", answers, g.answers)
	for _, kind := range []string{pollersPaused, cacheFlushed} {
		want("times that "+kind, int64(s.succeeded(kind)), max(g.failures, 1))
	}
	want("kills of pollers", int64(s.succeeded("a sidecar is killed")), g.failures/2)
	return lacks
}

var relayLanes = []lane{
	{"poller", 2 * time.Second, (*schedule).hurtPoller},
	{"pollers", 4 * time.Second, (*schedule).pausePollers},
	{"flush", 3 * time.Second, (*schedule).flushCache},
	{"redis", 6 * time.Second, (*schedule).hurtRedis}, // no resyncs: a flush would lose that their replica is gone
	{"path", 2 * time.Second, (*schedule).hurtPath},
	{"ring", 6 * time.Second, (*schedule).changeRing},
}

// relayed counts the answers that the followers have taken. Those sidecars are never restarted.
func (p *proof) relayed() (n int64) {
	for _, a := range p.c.Sidecars[wait.Pollers:] {
		n += int64(a.Metric(relayedPolls))
	}
	return n
}

func (s *schedule) hurtPoller(rnd *rand.Rand) (string, error) {
	return s.hurtOneOf(s.p.c.Sidecars[:wait.Pollers], rnd)
}

// pausePollers leaves the followers with old answers, which the pollers may store when they go on.
func (s *schedule) pausePollers(rnd *rand.Rand) (string, error) {
	pollers, d := s.p.c.Sidecars[:wait.Pollers], between(rnd, 500*time.Millisecond, 3*time.Second)
	for _, a := range pollers {
		defer s.p.network.alone(a.Name).Unlock()
	}
	var errs []error
	for _, a := range pollers {
		errs = append(errs, a.Signal(syscall.SIGSTOP))
	}
	s.pause(d)
	for _, a := range pollers {
		errs = append(errs, a.Signal(syscall.SIGCONT))
	}
	return fmt.Sprintf("%s: for %v", pollersPaused, d), errors.Join(errs...)
}

func (s *schedule) flushCache(rnd *rand.Rand) (string, error) {
	c := s.caches[rnd.IntN(len(s.caches))]
	client := directClient(c.Addr())
	defer client.Close()
	return cacheFlushed + ": " + c.Name, client.FlushAll(context.Background()).Err()
}
