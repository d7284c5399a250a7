package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ringside/internal/durability"
	"ringside/internal/sentinel"
	"ringside/internal/wait"
	"ringside/shard/catalog"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

const (
	// vetTimeout bounds the look at a proposed address.
	vetTimeout = 5 * time.Second
	// The time between passes: while a sidecar waits for its turn, while anything else can become due by time alone,
	// and otherwise, when only a reload or a new rank is to be noticed.
	turnPoll = 50 * time.Millisecond
	duePoll  = time.Second
	idlePoll = 3 * time.Second
	// lastTurn is the highest rank that has a turn of its own for an address of the file, which it may be alone to
	// have.
	lastTurn = 10
	// How long Sentinels may be silent, or name another server, before that is reported. They exchange their views
	// every two seconds.
	silencePatience = 2 * time.Second
	dissentPatience = 5 * time.Second
)

// AddressReconciler makes each cache server's address follow its primary. It has three sources: the server's Sentinels,
// a changed address in the file, and an address that leads elsewhere by now. Set the exported fields before Run.
type AddressReconciler struct {
	Ring *CacheReconciler
	// Sentinels returns those that the configuration, as last loaded, names for a server, and whether it names any.
	Sentinels func(server string) (sentinel.Group, bool)
	// FileAddr returns the address that the same configuration has for a server, or "".
	FileAddr func(server string) string
	// Rank returns how many live sidecars come before this one by name.
	Rank func() int
	// Deposed is kept up to date, also whenever Gossip says that the other sidecars or their votes have changed.
	Deposed *Depositions
	Gossip  wait.Trigger

	mu       sync.Mutex // guards the following
	lastRank int
	rankedAt time.Time
}

// Run runs one worker for each cache server of the topology, until ctx ends.
func (r *AddressReconciler) Run(ctx context.Context) error {
	workers := map[string]context.CancelFunc{}
	var running sync.WaitGroup
	for ctx.Err() == nil {
		changed, t := r.Ring.Feed.Changed(), r.Ring.Topology.Current()
		for _, c := range t.Caches {
			if workers[c.Name] == nil {
				workerCtx, stop := context.WithCancel(ctx)
				workers[c.Name] = stop
				w := &addressWorker{AddressReconciler: r, server: c.Name, news: wait.NewTrigger()}
				running.Go(func() { w.run(workerCtx) })
				running.Go(func() { r.rememberReplicas(workerCtx, c.Name) })
			}
		}
		for name, stop := range workers {
			if t.CacheIndex(name) < 0 {
				stop()
				delete(workers, name)
			}
		}
		r.Deposed.refresh(r.Ring.Prober.Health)
		select {
		case <-ctx.Done():
		case <-r.Gossip:
		case <-changed:
		}
	}
	running.Wait()
	return nil
}

// rank is Rank, computed at most once a second for all workers, since it takes time in a large cluster.
func (r *AddressReconciler) rank() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.rankedAt) >= time.Second {
		r.lastRank, r.rankedAt = r.Rank(), time.Now()
	}
	return r.lastRank
}

// rememberReplicas keeps a server's count of its replicas up to date, until ctx ends. A hand-over needs it to miss a
// replica that has left before the hand-over began.
func (r *AddressReconciler) rememberReplicas(ctx context.Context, server string) {
	for wait.Sleep(ctx, wait.Period(duePoll)) == nil {
		prober := r.Ring.Prober
		s := prober.statusOf(server)
		if !s.Usable || !s.replicated || r.rank() >= wait.Pollers {
			continue
		}
		cfg, err := prober.Servers.Config(server)
		if err != nil || cfg.RunID != s.RunID {
			continue // only a process that the topology names may be written to
		}
		client := prober.Servers.Open(cfg, prober.DownAfter())
		if err := durability.RememberReplicas(ctx, client); err != nil {
			r.Ring.Log.Debug("the replicas of a cache server are not counted", "server", server, "error", err)
		}
		_ = client.Close() // nothing is under way
	}
}

// setDeposed has all sidecars refuse the plain keys of a server while it has that generation. 0 takes that back.
func (r *AddressReconciler) setDeposed(server string, gen uint64) {
	if prober := r.Ring.Prober; prober.setDeposed(server, gen) {
		prober.publishVotes()
		r.Deposed.refresh(prober.Health)
	}
}

// addressWorker follows the primary of one server.
type addressWorker struct {
	*AddressReconciler
	server string
	news   wait.Trigger

	watch     *sentinel.Watch         // nil unless the server has Sentinels and this sidecar is a poller
	confirmed topology.SentinelRecord // the last one of a verdict; older cluster formats record none
	offer     fileOffer
	lookedAt  time.Time
	failed    failedTry
	pause     time.Duration // until the next pass
}

// failedTry is the last list of proposals of which none was committed.
type failedTry struct {
	proposals []proposal
	at        time.Time
	obstacle  error // of the first proposal
}

func (w *addressWorker) run(ctx context.Context) {
	defer w.keepWatch(ctx, sentinel.Group{}, false)
	p := &pending{since: map[string]time.Time{}}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.news:
		case <-timer.C:
		}
		p.begin(time.Now())
		w.pause = idlePoll
		w.pass(ctx, p)
		if p.end(); len(p.since) > 0 || !w.offer.lapsed {
			w.pause = min(w.pause, duePoll)
		}
		timer.Reset(w.pause)
	}
}

func (w *addressWorker) pass(ctx context.Context, p *pending) {
	t := w.Ring.Topology.Current()
	i := t.CacheIndex(w.server)
	if i < 0 {
		return
	}
	c, s := &t.Caches[i], w.Ring.Prober.statusOf(w.server)
	group, watched := w.Sentinels(w.server)
	if !watched {
		w.setDeposed(c.Name, 0)
		w.pause = wait.Period(w.pause) // with Sentinels, a pass that comes early would put their next look off
	}
	poller := watched && (w.rank() < wait.Pollers || s.deposedGen > 0) // only this sidecar can take its word back
	w.keepWatch(ctx, group, poller)
	propose, unused := w.offer.update(w.FileAddr(w.server), t, c, s, p.now)
	if unused {
		w.Ring.Log.Warn("the file's address of a cache server is not taken, since the server works at the cluster's",
			"server", c.Name, "addr", c.Addr, "cure", "change the file, or run "+setAddrCommand(c.Name, w.offer.addr))
	}
	var report SentinelReport
	switch {
	case w.watch != nil:
		answers := w.watch.Answers()
		v := judgeAnswers(t, c, s, group.Master, answers)
		w.followSentinels(ctx, p, t, c, v, w.rank())
		report = w.report(p, answers, v)
		if report.Obstacle != "" && w.Deposed.Deposed(c) {
			report.Obstacle += ". Its plain keys are refused meanwhile"
		}
	case watched:
		if w.lookDue(p.now) { // the intervals already spread these sidecars, so each acts at once
			w.followSentinels(ctx, p, t, c, judgeAnswers(t, c, s, group.Master, group.Ask(ctx)), 0)
		}
	case propose && !t.Undecided():
		w.propose(ctx, p, t, c, []proposal{{addr: w.offer.addr}}, min(w.rank(), lastTurn))
	case s.Usable && s.replicated && w.lookDue(p.now):
		// The probes keep their connection, and so stay with a former primary for as long as that takes writes.
		if runID, err := w.Ring.Prober.Servers.Probe(ctx, w.server); err == nil {
			w.Ring.Prober.OnIncarnation(w.server, runID)
		}
	}
	w.Ring.Prober.setSentinels(w.server, report)
}

func setAddrCommand(server, addr string) string {
	return fmt.Sprintf("`ringside cache set %s --addr %s`", server, addr)
}

// lookDue reports whether it is time for a look over a new connection, and counts it as made.
func (w *addressWorker) lookDue(now time.Time) bool {
	interval := lookInterval(w.rank())
	if w.pause = min(w.pause, interval); now.Sub(w.lookedAt) < interval {
		return false
	}
	w.lookedAt = now
	return true
}

// keepWatch starts, replaces or ends the watch of the Sentinels.
func (w *addressWorker) keepWatch(ctx context.Context, group sentinel.Group, wanted bool) {
	if w.watch != nil && !(wanted && w.watch.Group.Equal(group)) {
		w.watch.Close()
		w.watch = nil
	}
	if w.watch == nil && wanted {
		w.watch = group.Watch(ctx, w.news.Wake)
	}
}

// followSentinels commits what follows from the Sentinels' answers, when it is the turn of that rank.
func (w *addressWorker) followSentinels(
	ctx context.Context, p *pending, t *topology.Topology, c *topology.Cache, v sentinelVerdict, rank int,
) {
	w.confirmed = cmp.Or(v.confirmed, w.confirmed)
	if v.deposes(w.confirmed) {
		w.setDeposed(c.Name, c.Gen)
	} else if v.reinstates() {
		w.setDeposed(c.Name, 0)
	}
	switch r := w.Ring; {
	case t.Undecided():
		if len(v.proposals) > 0 {
			_, _ = r.bootstrap(ctx, t) // the admission loop reports why a server is not used
		}
	case len(v.proposals) > 0 && w.propose(ctx, p, t, c, v.proposals, rank):
	case v.record.Master != "" && admitTurns.Reached(rank, p.dueFor("record", nil)) && r.Agreement.stable(ctx, p.now):
		record := func() (*topology.Topology, error) { return topology.SetAddr(t, c.Name, c.Addr, v.record) }
		r.commit(ctx, p, t, "sentinel", []string{c.Name}, record)
	}
}

// propose gives server c the first of the proposed addresses that has no obstacle, when it is the turn of that rank. It
// reports whether the topology has changed.
//
// Without a catalog it does not wait for the sidecars to agree, since the server's keys are out of reach meanwhile. A
// rival topology can discard the change, which is then made again.
func (w *addressWorker) propose(
	ctx context.Context, p *pending, t *topology.Topology, c *topology.Cache, proposals []proposal, rank int,
) bool {
	if !commitTurns.Reached(rank, p.dueFor("address", nil)) {
		w.pause = turnPoll
		return false
	}
	if slices.Equal(proposals, w.failed.proposals) && p.now.Sub(w.failed.at) < lookInterval(w.rank()) {
		return false
	}
	var first error
	for _, one := range proposals {
		err := w.move(ctx, t, c, one)
		if err == nil || errors.Is(err, catalog.ErrConflict) || w.Ring.Topology.Current() != t {
			w.failed, w.pause = failedTry{}, turnPoll
			return true
		}
		first = cmp.Or(first, err)
	}
	if ctx.Err() == nil && (w.failed.obstacle == nil || w.failed.obstacle.Error() != first.Error()) {
		w.Ring.Log.Warn("a cache server does not get a new address",
			"server", c.Name, "addr", proposals[0].addr, "because", first)
	}
	w.failed = failedTry{proposals, p.now, first}
	return false
}

// move checks one proposal, commits it, and admits the process at the new address.
func (w *addressWorker) move(ctx context.Context, t *topology.Topology, c *topology.Cache, to proposal) error {
	r, s := w.Ring, w.Ring.Prober.statusOf(c.Name)
	vetCtx, cancel := context.WithTimeout(ctx, max(vetTimeout, r.Prober.DownAfter()))
	defer cancel()
	found, err := r.Handover.Vet(vetCtx, t, c, to.addr, s.ReplID)
	if err == nil {
		err = to.obstacle(s, found)
	}
	if err != nil {
		return err
	}
	next, err := topology.SetAddr(t, c.Name, to.addr, to.record)
	if err != nil {
		return err
	}
	if to.record.Master != "" && found.Lineage != handover.SameProcess {
		w.setDeposed(c.Name, c.Gen) // the commit may take seconds to fail
	}
	if err := r.Feed.Commit(ctx, t, next); err != nil {
		if !errors.Is(err, catalog.ErrConflict) {
			r.met.failed.Inc()
		}
		return fmt.Errorf("the ring cannot be changed (%w)", err)
	}
	r.met.commits.WithLabelValues("address").Inc()
	r.Log.Info("the ring was changed: "+describe("address"),
		"server", c.Name, "from", c.Addr, "to", to.addr, "config_epoch", to.record.Epoch, "epoch", next.Epoch)
	_ = r.AdmitMoved(ctx, c.Name) // it logs why not
	return nil
}

// report lists what has been wrong with the Sentinels for longer than a failover takes.
func (w *addressWorker) report(p *pending, answers []sentinel.Answer, v sentinelVerdict) SentinelReport {
	report := SentinelReport{Listed: len(answers)}
	for _, a := range answers {
		if a.Err != nil && p.dueFor("silence", []string{a.Sentinel}) >= silencePatience {
			report.Silent = append(report.Silent, a.Err.Error())
		}
	}
	for _, a := range v.dissent {
		if p.dueFor("dissent", []string{a.Sentinel, a.Addr}) >= dissentPatience {
			report.Dissent = append(report.Dissent, describeDissent(a))
		}
	}
	if len(report.Dissent) > 0 && len(v.proposals) > 0 && slices.Equal(v.proposals, w.failed.proposals) {
		report.Refused, report.Obstacle = v.proposals[0].addr, w.failed.obstacle.Error()
	}
	return report
}
