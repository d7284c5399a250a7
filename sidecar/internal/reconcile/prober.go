package reconcile

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// prober asks every cache server of the topology again and again how it is, those that are down or joining too, each on a goroutine and a
// connection of its own, so that a slow one delays nobody else's probes.
type Prober struct {
	*Health
	ProberDeps
	met       *healthMetrics
	withdrawn bool // guarded by Health.mu
}

// ProberDeps is what a Prober works with.
type ProberDeps struct {
	Topology *topology.Holder
	Servers  *cache.Servers
	// Watch returns a new connection for probes, usually Servers.Watch.
	Watch func(server string) Watcher
	// Vote gossips the servers that this sidecar votes against.
	Vote func(servers []string)
	// Changed returns a channel that is closed at the next change of the topology.
	Changed func() <-chan struct{}
	// OnNews is called when a server's status changes.
	OnNews func()
	// Keeps reports whether the configuration says plain_keys: keep. A topology of format 1 cannot record that.
	Keeps func(server string) bool
	Log   *slog.Logger
}

// NewProber returns a Prober that records its results in health.
func NewProber(health *Health, deps ProberDeps, reg prometheus.Registerer) *Prober {
	return &Prober{Health: health, ProberDeps: deps, met: newHealthMetrics(reg)}
}

// watcher is a cache.Watcher; tests cut one off.
type Watcher interface {
	Look(ctx context.Context) (cache.Health, error)
	Facts() (cache.Facts, bool)
	Close()
}

// run probes until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	type watched struct {
		addr string
		stop context.CancelFunc
	}
	running := map[string]watched{}
	var group errgroup.Group
	for ctx.Err() == nil {
		changed := p.Changed()
		t := p.Topology.Current()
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
				p.probeLoop(each, c.Name, r)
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
		p.publishVotes()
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
const KeptByConfiguration topology.KeepReason = "plain_keys: keep"

func (p *Prober) begin(server string) *record {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &record{downAfter: p.downAfter, lastHealthy: time.Now()}
	if p.Topology.Current().Format() == topology.Format1 && p.Keeps(server) {
		r.kept = KeptByConfiguration
	}
	p.records[server] = r
	return r
}

func (p *Prober) forget(server string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.records, server)
	p.met.forget(server)
}

// keep probes one server until ctx ends.
func (p *Prober) probeLoop(ctx context.Context, server string, r *record) {
	w := p.Watch(server)
	defer w.Close()
	guard := roleGuard{run: func(ctx context.Context) { p.guardRole(ctx, server, r) }}
	defer guard.stop()
	timer := time.NewTimer(0) // no copy of a row is read before the first probe
	defer timer.Stop()
	due := time.Now()
	for apart := rand.N(ProbeInterval); ; apart = 0 { // so that sidecars that start together do not probe together
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		each, t := probe{due: due, began: time.Now()}, p.Topology.Current()
		if i := t.CacheIndex(server); i >= 0 {
			each.server = t.Caches[i]
		}
		p.mu.Lock()
		limit, redial := r.probeTimeout(), r.redial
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
func (p *Prober) stillFailing(ctx context.Context, t *topology.Topology, names []string) (still, dead []string) {
	seen := p.Statuses()
	p.mu.Lock()
	patience := p.downAfter
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, patience/enoughFailures)
	defer cancel()
	failing, gone := make([]bool, len(names)), make([]bool, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			w := p.Watch(name)
			defer w.Close()
			health, err := w.Look(ctx)
			c := &t.Caches[t.CacheIndex(name)]
			replaced := err == nil && health.RunID != c.RunID && (c.State == topology.Draining && !t.InUse(c) || Aliased(t, c, health.RunID) || seen[name].displaced(t, c))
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
func (p *Prober) note(t *topology.Topology, server string, r *record, each probe) time.Duration {
	rows := len(t.Shards) > 0
	p.mu.Lock()
	before := r.status(each.ended)
	r.note(each, rows)
	current := p.records[server] == r
	if each.learned && current {
		if r.objection = objectionTo(t, &each.server, each.facts); rows {
			p.updateTrust(r, each)
		}
	}
	if r.rejection.runID == each.server.RunID {
		r.rejection = rejection{} // it was taken in
	}
	after := r.status(each.ended)
	pause := r.pause(each.ended)
	p.mu.Unlock()
	if !current {
		return pause
	}
	p.met.seconds.WithLabelValues(server).Observe(each.ended.Sub(each.began).Seconds())
	up := 0.0
	if after.HealthyFor > 0 {
		up = 1
	}
	p.met.up.WithLabelValues(server).Set(up)
	if before.against != after.against {
		if after.against {
			p.Log.Warn("a cache server fails: this sidecar votes against it", "server", server, "error", after.Fault)
		} else {
			p.Log.Info("a cache server is well again", "server", server)
		}
	}
	if after.Objected && after.Fault != before.Fault {
		p.Log.Warn("a cache server is not used, and nothing on it is changed", "server", server, "because", after.Fault)
	} else if after.Lacks != before.Lacks && after.Lacks != "" {
		p.Log.Warn("a cache server lacks something that ringside needs", "server", server, "lacks", after.Lacks)
	}
	if before.HealthyFor, after.HealthyFor = min(before.HealthyFor, 1), min(after.HealthyFor, 1); before != after {
		p.publishVotes()
		p.OnNews()
	}
	return pause
}

// reject notes why a process was not taken in, and reports whether that is news. began is when the caller began to
// look at it: what an operator has done since may have removed the reason. Any goroutine.
func (p *Prober) reject(server, runID, reason string, began time.Time) (news bool) {
	p.mu.Lock()
	if r := p.records[server]; r != nil && !r.retriedAt.After(began) {
		runID = cmp.Or(runID, r.runID)
		news = r.rejection.runID != runID || r.rejection.reason == ""
		r.rejection = rejection{runID: runID, reason: reason, at: time.Now(), marker: r.facts.Marker}
	}
	p.mu.Unlock()
	p.publishVotes()
	return news
}

// pardon has a server that was rejected looked at again, since an operator has done something about it. Any goroutine.
func (p *Prober) Retry(server string) {
	p.mu.Lock()
	if r := p.records[server]; r != nil {
		r.rejection, r.retriedAt = rejection{}, time.Now()
	}
	p.mu.Unlock()
	p.publishVotes()
	p.OnNews()
}

// announce tells the others what this sidecar votes.
func (p *Prober) publishVotes() {
	votes := ownVotes(p.Topology.Current(), p.Statuses())
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.withdrawn {
		p.Vote(votes)
	}
}

// withdraw takes this sidecar's votes back, for good.
func (p *Prober) Withdraw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.withdrawn = true
	p.Vote([]string{})
}
