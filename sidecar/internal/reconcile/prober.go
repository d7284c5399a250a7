package reconcile

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/internal/cacheprobe"
	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/sidecar/internal/cacheload"
	"ringside/sidecar/topology"
)

// Prober probes every cache server of the topology, including those that are down or joining. Each server has its own
// goroutine and connection, so that a slow one does not delay the probes of the others.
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
	// Load is told of every probe, for operators.
	Load *cacheload.Monitor
	// Alerts says when the other sidecars need full probes.
	Alerts *Alerts
	// Reader has its keys read by the probes. It may be nil.
	Reader cacheprobe.Reader
	Log    *slog.Logger
}

// NewProber returns a Prober that records its results in health.
func NewProber(health *Health, deps ProberDeps, reg prometheus.Registerer) *Prober {
	return &Prober{Health: health, ProberDeps: deps, met: newHealthMetrics(reg)}
}

// Watcher is the connection over which a server is probed. *cache.Watcher implements it; tests inject faults here.
type Watcher interface {
	Look(ctx context.Context) (cache.Health, error)
	Facts() (cache.Facts, bool)
	Close()
}

// Run keeps one probe loop running for each cache server of the topology, until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	type loop struct {
		addr string
		stop context.CancelFunc
	}
	running := map[string]loop{}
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
				w.stop() // the name has a new address
			}
			loopCtx, stop := context.WithCancel(ctx)
			running[c.Name] = loop{c.Addr, stop}
			r := p.addRecord(c.Name)
			group.Go(func() error {
				p.probeLoop(loopCtx, c.Name, r)
				return nil
			})
		}
		for name, w := range running {
			if !present[name] {
				w.stop()
				delete(running, name)
				p.removeRecord(name)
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

// KeptByConfiguration is the reason for keeping plain keys when this sidecar's configuration asks for it and the
// topology, being of format 1, cannot record that. It is never committed.
const KeptByConfiguration topology.KeepReason = "plain_keys: keep"

// addRecord starts a new record for a server, replacing any earlier one. A reason to keep its plain keys stays.
func (p *Prober) addRecord(server string) *record {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &record{downAfter: p.downAfter, lastHealthy: time.Now()}
	if earlier := p.records[server]; earlier != nil {
		r.kept = earlier.kept
	}
	if p.Topology.Current().Format() == topology.Format1 && p.Keeps(server) {
		r.kept = KeptByConfiguration
	}
	p.records[server] = r
	p.Load.AddServer(server)
	return r
}

func (p *Prober) removeRecord(server string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.records, server)
	p.met.forget(server)
	p.Load.RemoveServer(server)
}

// probeLoop probes one server until ctx ends.
func (p *Prober) probeLoop(ctx context.Context, server string, r *record) {
	w := p.Watch(server)
	defer w.Close()
	guard := roleGuard{run: func(ctx context.Context) { p.guardRole(ctx, server, r) }}
	defer guard.stop()
	timer := time.NewTimer(0) // probe at once: no copy of a row is read before the first probe
	defer timer.Stop()
	due := time.Now()
	var depth depth
	// The first interval is shortened at random, so that sidecars that start together do not probe together.
	for jitter := rand.N(ProbeInterval); ; jitter = 0 {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		result, t := probe{due: due, began: time.Now()}, p.Topology.Current()
		if i := t.CacheIndex(server); i >= 0 {
			result.server = t.Caches[i]
		}
		p.mu.Lock()
		timeout, redial, unguarded := r.probeTimeout(), r.redial, r.unguarded
		result.roleChanges, r.redial = r.roleChanges, false
		p.mu.Unlock()
		if redial {
			w.Close()
		}
		gossip := p.Alerts.current()
		result.byPoller = gossip.poller
		result.brief = depth.mayBeBrief(t, result, unguarded || gossip.callsForFull(server))
		if p.Reader != nil {
			result.keys = p.Reader.Keys(server)
		}
		probeCtx, cancel := context.WithTimeout(ctx, timeout)
		stalls := wait.StartStallMeter(result.began)
		result.look(probeCtx, w)
		result.stalled = stalls.Stop()
		cancel()
		if ctx.Err() != nil {
			return
		}
		result.ended = time.Now()
		result.facts, result.hasFacts = w.Facts()
		if result.hasFacts && result.facts.RunID == result.server.RunID && len(t.Shards) > 0 {
			guard.follow(ctx, result.facts.RunID)
		}
		p.Load.RecordProbe(server, measurementOf(result, timeout, gossip.sidecars))
		pause := p.handleProbe(t, server, r, result) - jitter
		p.passOn(r, result)
		if due = result.began.Add(pause); result.err == nil { // the spacing of failures decides votes
			due = wait.Aligned(result.began, pause)
		}
		if due.Before(result.ended) {
			due = result.ended
		}
		timer.Reset(due.Sub(result.ended))
	}
}

// look sends the probe, and puts the answer into it.
func (p *probe) look(ctx context.Context, w Watcher) {
	options := cacheprobe.Options{Brief: p.brief, Keys: p.keys, OnValues: func(values []string, trusted bool) {
		p.values, p.trusted = values, trusted
	}}
	p.health, p.err = w.Look(cacheprobe.WithOptions(ctx, options))
}

// passOn gives the Reader the values of a probe that has been recorded, if they are of the generation that it began
// with.
func (p *Prober) passOn(r *record, result probe) {
	p.mu.Lock()
	continues := r.replacedGen == 0 && r.roleChanges == result.roleChanges
	p.mu.Unlock()
	if c := &result.server; result.trusted && continues && result.health.RunID == c.RunID {
		p.Reader.OnReading(cacheprobe.Reading{
			Server: c.Name, Gen: c.Gen, Keys: result.keys, Values: result.values, Sent: result.began,
		})
	}
}

// measurementOf returns what a probe says of its server's load.
func measurementOf(p probe, timeout time.Duration, sidecars int) cacheload.Probe {
	missing := each.Count(p.values, func(value string) bool { return value == "" })
	return cacheload.Probe{
		Timing:   wait.Probe{Due: p.due, Began: p.began, Ended: p.ended, Timeout: timeout, Stalled: p.stalled},
		Answered: p.err == nil, RunID: p.facts.RunID, HasMarker: p.facts.Marker != "", Activity: p.facts.Usage.Activity,
		Sidecars: sidecars, Interval: ProbeInterval, KeysFound: len(p.values) - missing, KeysMissing: missing,
	}
}

// stillFailing probes the named servers once more, over new connections. It returns those that still fail, and those
// among them that are dead.
func (p *Prober) stillFailing(ctx context.Context, t *topology.Topology, names []string) (still, dead []string) {
	statuses := p.Statuses()
	due, timeout := time.Now(), p.DownAfter()/minFailures
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	failing, gone := make([]bool, len(names)), make([]bool, len(names))
	each.Parallel(names, func(i int, name string) {
		w := p.Watch(name)
		defer w.Close()
		began := time.Now()
		stalls := wait.StartStallMeter(began)
		health, err := w.Look(ctx)
		timing := wait.Probe{Due: due, Began: began, Stalled: stalls.Stop(), Ended: time.Now(), Timeout: timeout}
		if outOfDescriptors(err) {
			return
		}
		c := &t.Caches[t.CacheIndex(name)]
		replaced := err == nil && health.RunID != c.RunID &&
			(c.State == topology.Draining && !t.InUse(c) || Aliased(t, c, health.RunID) || statuses[name].displaced(t, c))
		failing[i] = replaced || faultOf(health, err, len(t.Shards) > 0) != ""
		answers := err == nil && health.Refuses != "READONLY" || cache.Answered(err)
		conclusive := err == nil || isGone(err) || timing.Punctual() // a late timeout may be this sidecar's own pause
		confirmed := statuses[name].gone(t, c) && !answers && conclusive && !isOwnFault(err)
		gone[i] = replaced || confirmed
	})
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

// handleProbe records a probe and reports any change of status. It returns the time from the start of this probe to the
// start of the next. t is the topology that was current when the probe began.
func (p *Prober) handleProbe(t *topology.Topology, server string, r *record, result probe) time.Duration {
	rows := len(t.Shards) > 0
	p.mu.Lock()
	before := r.status(result.ended)
	r.update(result, rows)
	current := p.records[server] == r
	if result.hasFacts && current {
		if r.objection = objectionTo(t, &result.server, result.facts); rows {
			p.updateTrust(r, result)
		}
	}
	if r.rejection.runID == result.server.RunID {
		r.rejection = rejection{} // the process has been admitted
	}
	after := r.status(result.ended)
	pause := r.interval(result.ended)
	p.mu.Unlock()
	if !current {
		return pause
	}
	p.met.seconds.WithLabelValues(server).Observe(result.ended.Sub(result.began).Seconds())
	up := 0.0
	if after.HealthyFor > 0 {
		up = 1
	}
	p.met.up.WithLabelValues(server).Set(up)
	if before.against != after.against {
		if after.against {
			p.Log.Warn("a cache server fails its health check: this sidecar votes against it",
				"server", server, "error", after.Fault)
		} else {
			p.Log.Info("a cache server has recovered", "server", server)
		}
	}
	if after.Objected && after.Fault != before.Fault {
		p.Log.Warn("a cache server is not used, and nothing on it is changed", "server", server, "because", after.Fault)
	} else if after.Lacks != before.Lacks && after.Lacks != "" {
		p.Log.Warn("a cache server lacks something that ringside needs", "server", server, "lacks", after.Lacks)
	}
	// HealthyFor grows with every probe; only whether it is zero makes a change of status.
	if before.HealthyFor, after.HealthyFor = min(before.HealthyFor, 1), min(after.HealthyFor, 1); before != after {
		p.publishVotes()
		p.OnNews()
	}
	return pause
}

// reject records why a process was not admitted, and reports whether the rejection is new. Any goroutine may call it.
// began is when the caller started to examine the process. A rejection that began before the last Retry is dropped:
//
//  1. The admission loop finds keys on a joining server.
//  2. An operator has the server flushed, which calls Retry.
//  3. The admission loop calls reject, for keys that are gone.
func (p *Prober) reject(server, runID, reason string, began time.Time) (isNew bool) {
	p.mu.Lock()
	if r := p.records[server]; r != nil && !r.retriedAt.After(began) {
		runID = cmp.Or(runID, r.runID)
		isNew = r.rejection.runID != runID || r.rejection.reason == ""
		r.rejection = rejection{runID: runID, reason: reason, at: time.Now(), marker: r.facts.Marker}
	}
	p.mu.Unlock()
	p.publishVotes()
	return isNew
}

// Retry clears a server's rejection, because an operator has acted on its cause. Any goroutine may call it.
func (p *Prober) Retry(server string) {
	p.mu.Lock()
	if r := p.records[server]; r != nil {
		r.rejection, r.retriedAt = rejection{}, time.Now()
	}
	p.mu.Unlock()
	p.publishVotes()
	p.OnNews()
}

// publishVotes gossips this sidecar's current votes, unless they have been withdrawn.
func (p *Prober) publishVotes() {
	statuses := p.Statuses()
	votes := ownVotes(p.Topology.Current(), statuses)
	votes = slices.Concat(votes, ownRemarks(statuses), ownAlerts(statuses, votes))
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.withdrawn {
		p.Vote(votes)
	}
}

// Withdraw retracts this sidecar's votes permanently.
func (p *Prober) Withdraw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.withdrawn = true
	p.Vote([]string{})
}
