package sidecar

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/membership"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/origin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// lifecycle carries cache servers through their states: what health.go decides, it commits. Every sidecar runs one, and any of them can do
// all of it; who acts first is agreed by their names (turn), and of two that act at the same time one is too late.
//
// Two loops, so that a server that is slow to be made ready does not keep another one in the ring that is gone:
//
//	judge:   in use -> down; down -> joining; what has been handed over is forgotten
//	prepare: joining -> active; a server that is back or was started anew gets a new generation (intake.go)
type lifecycle struct {
	name     string // of this sidecar
	topology *topology.Holder
	feed     *feed
	prober   *prober
	members  func() []membership.Member
	hasAll   func(epoch uint64) bool // every sidecar that lives has that epoch
	agreed   func() bool             // every sidecar that lives has the same topology
	fleet    *origin.Fleet
	ready    preparer
	badge    *badgeHolder
	found    func(ctx context.Context) (*topology.Topology, error)      // makes a first topology
	watching func(ctx context.Context, server string) ([]string, error) // who looks after a server
	driven   func() []handover.Progress                                 // how far the topology's hand-overs are, in its order
	seeds    bool                                                       // the configuration names other sidecars
	log      *slog.Logger
	met      *lifecycleMetrics
	wakeup   chan struct{}

	scope   string    // see scopeOf
	began   time.Time // when gossip did; set before a topology is published
	discord discord
	warned  time.Time // of votes that are no majority; only judge uses it
	counted time.Time // when sidecars were, to overtake; only judge uses it
}

const (
	// lookEvery is how often is looked without a reason, lookAtRest while there is nothing that time alone could make a reason: an idle sidecar has few causes to wake.
	lookEvery  = 200 * time.Millisecond
	lookAtRest = time.Second
	retryAfter = time.Second // a failure
	// A sidecar whose turn it is to commit has commitApart until the next one does it; one that has to make servers ready before has prepareApart.
	commitApart  = 300 * time.Millisecond
	prepareApart = time.Second
	// censusWithin bounds the question who looks after the cache servers.
	censusWithin = 500 * time.Millisecond
	// warnAgain is how long a warning that would be repeated all the time is not.
	warnAgain = time.Minute
	// keepFormer is how long what a change replaced is remembered at least: sidecars must see what is lost.
	keepFormer = 3 * time.Second
	// partlyAfter is how long those hand-overs that are done wait for others, so that a change ends in one step and not in many.
	partlyAfter = time.Minute
	// calmWithin bounds how long a change waits for sidecars that do not agree on the one before, where it might be displaced.
	calmWithin = 5 * time.Second
	// hearWithin bounds how long sidecars that have not heard of a change keep it from being finished, and where it might be displaced plain keys from being carried.
	hearWithin = 30 * time.Second
	// shardPatience is how long a shard that is down keeps a change from being finished. It catches up by itself.
	shardPatience = 30 * time.Second
)

type lifecycleMetrics struct {
	commits *prometheus.CounterVec
	failed  prometheus.Counter
}

func newLifecycleMetrics(reg prometheus.Registerer, changing func() bool) *lifecycleMetrics {
	m := &lifecycleMetrics{
		commits: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ringside_ring_changes_total",
			Help: "Changes of the topology that this sidecar has made, by what they were."}, []string{"change"}),
		failed: prometheus.NewCounter(prometheus.CounterOpts{Name: "ringside_ring_change_failures_total",
			Help: "Changes that this sidecar tried in vain: the catalog or a cache server could not be asked."}),
	}
	for _, what := range []string{"down", "return", "join", "adopt", "finish", "overtake", "keep"} {
		m.commits.WithLabelValues(what) // from 0, so that the first one is seen as an increase
	}
	reg.MustRegister(m.commits, m.failed, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringside_ring_changing",
		Help: "1 while a change of the cache servers is being carried out."}, func() float64 {
		if changing() {
			return 1
		}
		return 0
	}))
	return m
}

// wake makes it look now. Any goroutine; never blocks.
func (l *lifecycle) wake() {
	select {
	case l.wakeup <- struct{}{}:
	default:
	}
}

// onIncarnation hears the run_id of a cache server that was connected to. It is called on the event loops.
func (l *lifecycle) onIncarnation(server, runID string) { l.prober.metElsewhere(server, runID) }

// onCarried hears, again and again, that nothing is left to carry over for a hand-over.
func (l *lifecycle) onCarried(topology.Handover) { l.wake() }

// run carries on until ctx ends.
func (l *lifecycle) run(ctx context.Context) error {
	var group errgroup.Group
	prepare := make(chan struct{}, 1)
	group.Go(func() error {
		l.loop(ctx, l.wakeup, func(ctx context.Context, p *pending) {
			select {
			case prepare <- struct{}{}:
			default:
			}
			l.judge(ctx, p)
		})
		return nil
	})
	in := &intake{adopted: map[string]time.Time{}, marked: map[string]string{}}
	group.Go(func() error {
		l.loop(ctx, prepare, func(ctx context.Context, p *pending) { l.prepare(ctx, p, in) })
		return nil
	})
	return group.Wait()
}

func (l *lifecycle) loop(ctx context.Context, wake <-chan struct{}, step func(context.Context, *pending)) {
	p := &pending{since: map[string]time.Time{}}
	timer := time.NewTimer(lookEvery)
	defer timer.Stop()
	for ctx.Err() == nil {
		changed := l.feed.changed()
		p.begin(time.Now())
		step(ctx, p)
		p.end()
		pause := lookEvery + p.retry
		if p.retry == 0 && len(p.since) == 0 && l.atRest() {
			pause = lookAtRest
		}
		timer.Reset(pause)
		if p.retry > 0 {
			select {
			case <-ctx.Done():
			case <-timer.C:
			}
			continue
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-changed:
		case <-timer.C:
		}
	}
}

// atRest says whether only news can bring something to do.
func (l *lifecycle) atRest() bool {
	b := l.ballot(time.Now())
	return atRest(l.topology.Current(), &b, l.prober.seen())
}

// pending remembers since when each thing has been to be done.
type pending struct {
	now   time.Time
	since map[string]time.Time
	seen  map[string]bool
	retry time.Duration // how long to wait because something failed
}

func (p *pending) begin(now time.Time) { p.now, p.seen, p.retry = now, map[string]bool{}, 0 }

// of returns for how long what has been to be done to these servers.
func (p *pending) of(what string, servers []string) time.Duration {
	key := what + " " + strings.Join(servers, " ")
	p.seen[key] = true
	if p.since[key].IsZero() {
		p.since[key] = p.now
	}
	return p.now.Sub(p.since[key])
}

// end forgets what is not to be done any more.
func (p *pending) end() {
	maps.DeleteFunc(p.since, func(key string, _ time.Time) bool { return !p.seen[key] })
}

// ballot counts the votes now. A sidecar that knows of others and has not found them yet is nobody's majority.
func (l *lifecycle) ballot(now time.Time) ballot {
	least := 1
	if l.seeds && now.Sub(l.began) < missedFor {
		least = 2
	}
	return countVotes(l.members(), now, least)
}

// judge does what needs no cache server to be asked.
func (l *lifecycle) judge(ctx context.Context, p *pending) {
	t, b, seen := l.topology.Current(), l.ballot(p.now), l.prober.seen()
	for i := range t.Caches {
		l.prober.met.votes.WithLabelValues(t.Caches[i].Name).Set(float64(len(b.against[t.Caches[i].Name])))
	}
	if t.Undecided() {
		return
	}
	l.badge.raise(upgradeSeen(t, seen, len(b.live) == 1 && l.feed.catalog == nil))
	if names, rank := b.accused(l.name, append(failing(t, &b), lingering(t, &b, seen)...)); len(names) > 0 && turn(rank, p.of("down", names), commitApart) {
		names, dead := l.convicted(ctx, t, &b, names)
		dead = slices.DeleteFunc(dead, func(name string) bool {
			c := &t.Caches[t.CacheIndex(name)]
			return seen[name].keeps(t, c) && t.InUse(c)
		})
		if len(names) > 0 && l.commit(ctx, p, t, "down", names, func() (*topology.Topology, error) { return topology.TakeOut(t, names, dead) }) {
			return
		}
	}
	if !l.calm(ctx, p.now) || l.overtake(ctx, t, &b, p) {
		return
	}
	if names := returning(t, &b, seen); len(names) > 0 && turn(b.rank(l.name, names...), p.of("return", names), commitApart) &&
		l.commit(ctx, p, t, "return", names, func() (*topology.Topology, error) { return topology.Rejoin(t, names) }) {
		return
	}
	if reasons := newlyKept(t, seen); len(reasons) > 0 && turn(b.rank(l.name), p.of("keep", nil), commitApart) &&
		l.commit(ctx, p, t, "keep", slices.Sorted(maps.Keys(reasons)), func() (*topology.Topology, error) { return topology.NoteKept(t, reasons) }) {
		return
	}
	l.finish(ctx, t, &b, p)
}

// newlyKept lists why mode auto keeps the plain keys of servers, where the topology does not say so yet.
func newlyKept(t *topology.Topology, seen map[string]diagnosis) map[string]topology.KeepReason {
	reasons := map[string]topology.KeepReason{}
	for _, c := range t.Caches {
		if why := seen[c.Name].kept; t.Format() > topology.Format1 && c.Kept == "" && c.RunID != "" && why != "" && why != keptByConfiguration {
			reasons[c.Name] = why
		}
	}
	return reasons
}

// upgradeSeen returns the badge of the upgraded cluster, if the markers show that this sidecar has missed an upgrade. A
// process that t names shows it; another one only to a sidecar that has nobody else to ask (alone).
func upgradeSeen(t *topology.Topology, seen map[string]diagnosis, alone bool) badge {
	for _, c := range t.Caches {
		m, _ := topology.ParseMarker(seen[c.Name].marker) // one that cannot be read shows nothing
		if m.Cluster != "" && m.Server == c.Name && m.Epoch > t.Epoch && (alone || seen[c.Name].runID == c.RunID) {
			return badge{id: m.Cluster, format: topology.Format2}
		}
	}
	return badge{}
}

// convicted returns those of the accused servers that are to go down, and those that are dead. That may cost their
// plain keys, so two things are made sure of: that the server is still failing, since votes are as old as gossip is
// slow; and that the votes are a majority also of the sidecars which the other servers see, since a sidecar that gossip
// does not reach would be a majority by itself.
func (l *lifecycle) convicted(ctx context.Context, t *topology.Topology, b *ballot, accused []string) (names, dead []string) {
	names, dead = l.prober.stillFailing(ctx, t, accused)
	if len(names) == 0 {
		return nil, nil
	}
	sidecars, asked := l.census(ctx, t, func(c *topology.Cache) bool { return c.State == topology.Active && !slices.Contains(names, c.Name) })
	if spared := b.outvoted(names, sidecars); len(spared) > 0 {
		if time.Since(l.warned) >= warnAgain {
			l.warned = time.Now()
			l.log.Warn("most sidecars that gossip knows cannot use cache servers, but other cache servers see more sidecars: is this one cut off from gossip?",
				"servers", spared, "sidecars", sidecars, "votes_of", b.electorate, "asked", asked)
		}
		names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(spared, name) })
	}
	return names, dead
}

// census counts the sidecars that look after some of the servers, by what those say.
func (l *lifecycle) census(ctx context.Context, t *topology.Topology, ask func(c *topology.Cache) bool) (sidecars int, asked []string) {
	ctx, cancel := context.WithTimeout(ctx, censusWithin)
	defer cancel()
	var mu sync.Mutex // guards seen and asked
	seen := map[string]bool{}
	var wg sync.WaitGroup
	for i := range t.Caches {
		name := t.Caches[i].Name
		if !ask(&t.Caches[i]) {
			continue
		}
		wg.Go(func() {
			who, err := l.watching(ctx, name)
			if err != nil {
				l.log.Debug("a cache server does not tell who looks after it", "server", name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, name)
			for _, one := range who {
				seen[one] = true
			}
		})
	}
	wg.Wait()
	return len(seen), asked
}

// finish forgets what has been handed over.
func (l *lifecycle) finish(ctx context.Context, t *topology.Topology, b *ballot, p *pending) {
	if !t.Changing() {
		return
	}
	published := p.now.Sub(l.feed.since())
	outcomes := outcomesOf(t, l.driven())
	rows := rowsDone(t, l.standings(t), published, l.hasAll(t.Epoch))
	cancelled := slices.ContainsFunc(outcomes, func(o topology.Outcome) bool { return o.Cancelled })
	due := cancelled || ending(len(t.Handovers), len(outcomes), rows, published)
	if t.Ending() {
		due = len(outcomes) == len(t.Handovers)
	}
	if !due || !turn(b.rank(l.name), p.of("finish", nil), commitApart) {
		return
	}
	l.commit(ctx, p, t, "finish", nil, func() (*topology.Topology, error) { return topology.Conclude(t, outcomes, rows) })
}

// ending reports whether it is time to forget what is done: all of it at once, or some of it when the rest takes long.
func ending(handovers, carried int, rows bool, published time.Duration) bool {
	return carried == handovers && rows || carried > 0 && published >= partlyAfter
}

// carriedOf returns the hand-overs that are carried out: t's, if it is still what the progress is of.
func carriedOf(t *topology.Topology, driven []handover.Progress) []topology.Handover {
	var out []topology.Handover
	for _, o := range outcomesOf(t, driven) {
		if !o.Cancelled {
			out = append(out, o.Handover)
		}
	}
	return out
}

// outcomesOf returns how those of t's hand-overs have ended that have.
func outcomesOf(t *topology.Topology, driven []handover.Progress) []topology.Outcome {
	var out []topology.Outcome
	for _, h := range t.Handovers {
		if i := slices.IndexFunc(driven, func(p handover.Progress) bool { return p.Done && p.From == h.From && p.Since == h.Since }); i >= 0 {
			out = append(out, topology.Outcome{
				Handover: h, Cancelled: driven[i].Step == topology.Cancelled,
				Strays: driven[i].Strays, Dropped: driven[i].TooBig,
			})
		}
	}
	return out
}

// standing is how far a shard is.
type standing struct {
	view    shard.View
	downFor time.Duration // 0: it is up
}

func (l *lifecycle) standings(t *topology.Topology) []standing {
	down := map[string]time.Duration{}
	for _, p := range l.fleet.Pools() {
		if !p.DownSince.IsZero() {
			down[p.Name] = max(1, time.Since(p.DownSince))
		}
	}
	out := make([]standing, len(t.Shards))
	for i := range t.Shards {
		view, _ := l.fleet.Confirmation(t.Shards[i].Name).View()
		out[i] = standing{view, down[t.Shards[i].Name]}
	}
	return out
}

// rowsDone reports whether nobody needs what the change replaced for rows any more, or to see what it has lost. published is for how long t has
// been acted by here, heard whether all sidecars have it.
func rowsDone(t *topology.Topology, shards []standing, published time.Duration, heard bool) bool {
	if published < keepFormer || !heard && published < hearWithin {
		return false
	}
	for _, s := range shards {
		if s.downFor < shardPatience && !s.settled(t) {
			return false
		}
	}
	return true
}

// settled reports whether a shard needs nothing any more of what t replaces.
func (s standing) settled(t *topology.Topology) bool {
	return s.view.Phase == shard.Done && s.view.Epoch > t.FormerEpoch()
}

// commit makes a change of the topology, if it is one. It reports whether it was made.
func (l *lifecycle) commit(ctx context.Context, p *pending, t *topology.Topology, what string, servers []string, change func() (*topology.Topology, error)) bool {
	next, err := change()
	if err == nil && next == t {
		return false
	}
	if err == nil {
		err = l.feed.commit(ctx, t, next)
	}
	switch {
	case err == nil:
		l.met.commits.WithLabelValues(what).Inc()
		l.log.Info("the ring was changed: "+describe(what), "servers", servers, "epoch", next.Epoch)
		return true
	case errors.Is(err, catalog.ErrConflict) || ctx.Err() != nil:
	default:
		p.retry = retryAfter
		l.met.failed.Inc()
		l.log.Warn("the ring could not be changed: "+describe(what), "servers", servers, "error", err)
	}
	return false
}

func describe(what string) string {
	switch what {
	case "down":
		return "most sidecars cannot use cache servers"
	case "return":
		return "cache servers that were down are well again and join anew"
	case "join":
		return "cache servers have joined"
	case "adopt":
		return "cache servers are back, or their data may be another, and count under a new generation"
	case "keep":
		return "cache servers keep their plain keys from now on"
	case "finish":
		return "what was handed over is done"
	case "overtake":
		return "cache servers knew of a later topology that no sidecar has: it is left behind, and what it may have left on them is counted"
	}
	return fmt.Sprintf("change %q", what)
}
