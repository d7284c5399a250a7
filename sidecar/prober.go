package sidecar

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// prober asks every cache server of the topology again and again how it is, those that are down or joining too, each on a goroutine and a
// connection of its own, so that a slow one delays nobody else's probes.
type prober struct {
	topology *topology.Holder
	watch    func(server string) watcher
	vote     func(names []string)   // tells the other sidecars
	changed  func() <-chan struct{} // closed at the next change of the topology
	news     func()                 // told when a server begins or ceases to be well, or another process was met
	trust    func(server string) *cache.Trust
	// awaitRoleChange is cache.Servers.AwaitRoleChange.
	awaitRoleChange func(ctx context.Context, server string) bool
	keeps           func(server string) bool // the configuration says so; it counts in format 1, whose topology cannot
	log             *slog.Logger
	met             *healthMetrics

	mu       sync.Mutex    // guards the following
	patience time.Duration // how long a server may be silent
	records  map[string]*record
	stopped  bool
}

// watcher is a cache.Watcher; tests cut one off.
type watcher interface {
	Look(ctx context.Context) (cache.Health, error)
	Facts() (cache.Facts, bool)
	Close()
}

type healthMetrics struct {
	up      *prometheus.GaugeVec
	votes   *prometheus.GaugeVec
	seconds *prometheus.HistogramVec
}

func newHealthMetrics(reg prometheus.Registerer) *healthMetrics {
	label := []string{"server"}
	m := &healthMetrics{
		up: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ringside_cache_server_up",
			Help: "1 while this sidecar's own probes of a cache server go well."}, label),
		votes: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ringside_cache_server_votes",
			Help: "Sidecars that vote against a cache server."}, label),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "ringside_cache_probe_seconds",
			Help:                        "Duration of this sidecar's probes of a cache server, failed ones included.",
			Buckets:                     []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .2, .4},
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}, label),
	}
	reg.MustRegister(m.up, m.votes, m.seconds)
	return m
}

func (m *healthMetrics) forget(server string) {
	m.up.DeleteLabelValues(server)
	m.votes.DeleteLabelValues(server)
	m.seconds.DeleteLabelValues(server)
}

// run probes until ctx ends.
func (p *prober) run(ctx context.Context) error {
	type watched struct {
		addr string
		stop context.CancelFunc
	}
	running := map[string]watched{}
	var group errgroup.Group
	for ctx.Err() == nil {
		changed := p.changed()
		t := p.topology.Current()
		present := map[string]bool{}
		for i := range t.Caches {
			c := &t.Caches[i]
			present[c.Name] = true
			w, ok := running[c.Name]
			if ok && w.addr == c.Addr {
				continue
			}
			if ok {
				w.stop() // another server of the same name
			}
			each, stop := context.WithCancel(ctx)
			running[c.Name] = watched{c.Addr, stop}
			r := p.begin(c.Name)
			group.Go(func() error {
				p.keep(each, c.Name, r)
				return nil
			})
		}
		for name, w := range running {
			if !present[name] {
				w.stop()
				delete(running, name)
				p.forget(name)
			}
		}
		p.announce()
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
	for _, w := range running {
		w.stop()
	}
	return group.Wait()
}

// keptByConfiguration is a reason that only this sidecar has, and only in format 1.
const keptByConfiguration topology.KeepReason = "plain_keys: keep"

func (p *prober) begin(server string) *record {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &record{patience: p.patience, lastWell: time.Now()}
	if p.topology.Current().Format() == topology.Format1 && p.keeps(server) {
		r.kept = keptByConfiguration
	}
	p.records[server] = r
	return r
}

// setPatience changes for how long a server may be silent. Any goroutine.
func (p *prober) setPatience(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.patience = d
	for _, r := range p.records {
		r.patience = d
	}
}

func (p *prober) forget(server string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.records, server)
	p.met.forget(server)
}

// keep probes one server until ctx ends.
func (p *prober) keep(ctx context.Context, server string, r *record) {
	w := p.watch(server)
	defer w.Close()
	guard := roleGuard{run: func(ctx context.Context) { p.guardRole(ctx, server, r) }}
	defer guard.stop()
	timer := time.NewTimer(0) // no copy of a row is read before the first probe
	defer timer.Stop()
	due := time.Now()
	for apart := rand.N(probeEvery); ; apart = 0 { // so that sidecars that start together do not probe together
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		each, t := probe{due: due, began: time.Now()}, p.topology.Current()
		if i := t.CacheIndex(server); i >= 0 {
			each.server = t.Caches[i]
		}
		p.mu.Lock()
		limit, redial := r.within(), r.redial
		each.alarms, r.redial = r.alarms, false
		p.mu.Unlock()
		if redial {
			w.Close()
		}
		within, cancel := context.WithTimeout(ctx, limit)
		each.health, each.err = w.Look(within)
		cancel()
		if ctx.Err() != nil {
			return
		}
		each.ended = time.Now()
		each.facts, each.learned = w.Facts()
		if each.learned && each.facts.RunID == each.server.RunID && len(t.Shards) > 0 {
			guard.follow(ctx, each.facts.RunID)
		}
		due = each.began.Add(p.note(t, server, r, each) - apart)
		if due.Before(each.ended) {
			due = each.ended
		}
		timer.Reset(due.Sub(each.ended))
	}
}

// stillFailing asks servers once more, over connections of their own, and returns those that are no better, and those
// of them that are dead.
func (p *prober) stillFailing(ctx context.Context, t *topology.Topology, names []string) (still, dead []string) {
	seen := p.seen()
	p.mu.Lock()
	patience := p.patience
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, patience/enoughFailures)
	defer cancel()
	failing, gone := make([]bool, len(names)), make([]bool, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			w := p.watch(name)
			defer w.Close()
			health, err := w.Look(ctx)
			c := &t.Caches[t.CacheIndex(name)]
			replaced := err == nil && health.RunID != c.RunID && (c.State == topology.Draining && !t.InUse(c) || strayed(t, c, health.RunID) || seen[name].displaced(t, c))
			failing[i] = replaced || faultOf(health, err, len(t.Shards) > 0) != ""
			answers := err == nil && health.Refuses != "READONLY" || cache.Answered(err)
			gone[i] = replaced || seen[name].gone(t, c) && !answers
		})
	}
	wg.Wait()
	for i, name := range names {
		if failing[i] {
			still = append(still, name)
		}
		if failing[i] && gone[i] {
			dead = append(dead, name)
		}
	}
	return still, dead
}

// note takes in a probe, tells what is news and returns the time until the next one, from when this one began.
// t is the topology of that moment.
func (p *prober) note(t *topology.Topology, server string, r *record, each probe) time.Duration {
	rows := len(t.Shards) > 0
	p.mu.Lock()
	before := r.diagnose(each.ended)
	r.note(each, rows)
	current := p.records[server] == r
	if each.learned && current {
		if r.objection = objectionTo(t, &each.server, each.facts); rows {
			p.vouch(r, each)
		}
	}
	if r.rejection.runID == each.server.RunID {
		r.rejection = rejection{} // it was taken in
	}
	after := r.diagnose(each.ended)
	pause := r.pause(each.ended)
	p.mu.Unlock()
	if !current {
		return pause
	}
	p.met.seconds.WithLabelValues(server).Observe(each.ended.Sub(each.began).Seconds())
	up := 0.0
	if after.well > 0 {
		up = 1
	}
	p.met.up.WithLabelValues(server).Set(up)
	if before.against != after.against {
		if after.against {
			p.log.Warn("a cache server fails: this sidecar votes against it", "server", server, "error", after.fault)
		} else {
			p.log.Info("a cache server is well again", "server", server)
		}
	}
	if after.objected && after.fault != before.fault {
		p.log.Warn("a cache server is not used, and nothing on it is changed", "server", server, "because", after.fault)
	} else if after.lacks != before.lacks && after.lacks != "" {
		p.log.Warn("a cache server lacks something that ringside needs", "server", server, "lacks", after.lacks)
	}
	if before.well, after.well = min(before.well, 1), min(after.well, 1); before != after {
		p.announce()
		p.news()
	}
	return pause
}

// reject notes why a process was not taken in, and reports whether that is news. began is when the caller began to
// look at it: what an operator has done since may have removed the reason. Any goroutine.
func (p *prober) reject(server, runID, reason string, began time.Time) (news bool) {
	p.mu.Lock()
	if r := p.records[server]; r != nil && !r.pardoned.After(began) {
		runID = cmp.Or(runID, r.runID)
		news = r.rejection.runID != runID || r.rejection.reason == ""
		r.rejection = rejection{runID: runID, reason: reason, at: time.Now(), marker: r.facts.Marker}
	}
	p.mu.Unlock()
	p.announce()
	return news
}

// pardon has a server that was rejected looked at again, since an operator has done something about it. Any goroutine.
func (p *prober) pardon(server string) {
	p.mu.Lock()
	if r := p.records[server]; r != nil {
		r.rejection, r.pardoned = rejection{}, time.Now()
	}
	p.mu.Unlock()
	p.announce()
	p.news()
}

// metElsewhere hears which process another connection of this sidecar has met at a server's address. If it is not the
// watcher's, the address leads elsewhere by now, and the watcher dials anew. Any goroutine.
func (p *prober) metElsewhere(server, runID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.records[server]; r != nil && r.runID != runID {
		r.redial = true
	}
}

// probed reports whether each server has been asked once.
func (p *prober) probed(t *topology.Topology) bool {
	seen := p.seen()
	return !slices.ContainsFunc(t.Caches, func(c topology.Cache) bool { return seen[c.Name].well == 0 && seen[c.Name].fault == "" })
}

// announce tells the others what this sidecar votes.
func (p *prober) announce() {
	votes := ownVotes(p.topology.Current(), p.seen())
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.vote(votes)
	}
}

// withdraw takes this sidecar's votes back, for good.
func (p *prober) withdraw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	p.vote([]string{})
}

// seen is how the servers stand with this sidecar now.
func (p *prober) seen() map[string]diagnosis {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[string]diagnosis, len(p.records))
	for name, r := range p.records {
		out[name] = r.diagnose(now)
	}
	return out
}
