package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/internal/cleanrestart"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// restoreResync is the time between passes that no poll has asked for.
const restoreResync = 250 * time.Millisecond

// pollersFirst is how long a sidecar that does not poll leaves a new incarnation to those that do, so that it usually
// needs no session for it.
const pollersFirst = 5 * time.Second

// RestoreReconciler commits the topology that follows a possible restore: when a shard's database has a new
// incarnation, unless that follows a clean restart, and when the catalog has gone back. All sidecars run one. Set the
// fields before Run.
type RestoreReconciler struct {
	Trigger  wait.Trigger
	Topology *topology.Holder
	Feed     *feed.Feed
	History  *feed.History
	Fleet    *origin.Fleet
	Health   *Health
	Restarts *cleanrestart.Resumer
	Tokens   *cleanrestart.Keeper
	Polls    func() bool
	// MovedDatabases is as in CacheDeps.
	MovedDatabases func(context.Context, *topology.Topology) map[int]string
	Log            *slog.Logger

	withheld map[string]time.Time // since when a shard that answers has been withholding all rows

	mu       sync.Mutex
	failures map[string]error // guarded by mu; see Failures
}

// Failures returns why the last commit has failed, by the shard that still needs it. The catalog has the empty name.
func (r *RestoreReconciler) Failures() map[string]error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.failures)
}

// Run works until ctx ends. Without a catalog it returns at once.
func (r *RestoreReconciler) Run(ctx context.Context) error {
	if r.Feed.Catalog() == nil {
		return nil
	}
	var tokens sync.WaitGroup
	defer tokens.Wait()
	tokens.Go(func() { r.Tokens.Run(ctx) })
	tick := wait.NewTicker(restoreResync)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.Trigger:
		case <-tick.C:
		}
		r.pass(ctx)
	}
}

func (r *RestoreReconciler) pass(ctx context.Context) {
	before, failures := r.Failures(), map[string]error{}
	note := func(name string, err error) {
		if err == nil || ctx.Err() != nil {
			return
		}
		if failures[name] = err; before[name] == nil {
			r.Log.Warn("the cache cannot be flushed yet after a restart or a restore", "shard", name, "error", err)
		}
	}
	for _, name := range r.dueShards(time.Now()) {
		if handled, err := r.Restarts.Step(ctx, name, r.commitAfterStop); handled {
			note(name, err)
			continue
		}
		last := before[name] // it stands until the next claim
		err := r.Fleet.FlushIncarnation(ctx, name, r.Topology.Current().Epoch, func() (uint64, error) {
			last = nil
			return r.commit(ctx, name)
		})
		note(name, last)
		note(name, err)
	}
	if r.Feed.Catalog().WentBack() {
		_, err := r.commit(ctx, "")
		note("", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = failures
}

// dueShards returns those that withhold all rows, once it is this sidecar's turn to end that.
func (r *RestoreReconciler) dueShards(now time.Time) (due []string) {
	withheld := map[string]time.Time{}
	for _, sh := range r.Topology.Current().Shards {
		if !r.Fleet.WithholdsAll(sh.Name) || r.Fleet.Down(sh.Name) != nil {
			continue
		}
		withheld[sh.Name] = cmp.Or(r.withheld[sh.Name], now)
		if r.Polls() || now.Sub(withheld[sh.Name]) >= pollersFirst {
			due = append(due, sh.Name)
		}
	}
	r.withheld = withheld
	return due
}

// commit flushes the named shard, if any, and repairs a catalog that has gone back. It returns the resulting epoch.
func (r *RestoreReconciler) commit(ctx context.Context, name string) (uint64, error) {
	epoch, _, err := r.commitAfterStop(ctx, name, func(*topology.Topology) bool { return false })
	return epoch, err
}

// commitAfterStop is commit, and a cleanrestart.Commit.
func (r *RestoreReconciler) commitAfterStop(
	ctx context.Context, name string, keeps func(*topology.Topology) bool,
) (epoch uint64, kept bool, err error) {
	var s survivors
	replace := func(ctx context.Context, _, next *topology.Topology) error {
		err := r.Feed.Replace(ctx, s.catalog, next)
		if err == nil && !s.kept {
			r.Log.Warn("cached rows are flushed, because a database was restarted, promoted or restored",
				"shard", name, "catalog_went_back", s.catalogWentBack(), "epoch", next.Epoch)
		}
		return err
	}
	next, err := feed.UpdateWith(ctx, r.Topology, replace, func(t *topology.Topology) (_ *topology.Topology, err error) {
		if s, err = r.observe(ctx, name); err != nil {
			return nil, err
		}
		if name == "" && !s.catalogWentBack() { // another sidecar has repaired it
			return t, nil
		}
		s.kept = s.catalogIsLatest() && keeps(s.catalog)
		return s.successor(time.Now())
	})
	if err != nil {
		return 0, false, err
	}
	return next.Epoch, s.kept, nil
}

// observe collects the topologies that have survived.
func (r *RestoreReconciler) observe(ctx context.Context, name string) (s survivors, err error) {
	r.awaitProbes(ctx)
	s = survivors{shard: name, own: r.Topology.Current(), heard: r.Feed.Heard()}
	if s.catalog, err = r.Feed.Catalog().Stored(ctx, s.own); err != nil {
		return s, err
	}
	s.stored = s.catalog
	silent := map[string]error{}
	for _, sh := range s.catalog.Shards {
		_, t, err := r.History.View(ctx, sh.Name)
		switch {
		case err != nil:
			silent[sh.Name] = err
			continue
		case t.Epoch > s.stored.Epoch:
			s.stored = t
		}
		if sh.Name == name {
			s.held = t.Holding(name)
		}
	}
	for _, sh := range s.stored.Shards {
		view, _ := r.Fleet.Confirmation(sh.Name).View()
		if err := silent[sh.Name]; err != nil && (view.Epoch == 0 || view.Epoch > s.stored.Epoch) {
			return s, fmt.Errorf("shard %s may have a later topology than the catalog: %w", sh.Name, err)
		}
	}
	if s.stored.Epoch > s.own.Epoch {
		s.own = s.stored
	}
	if s.marker = topology.Latest(MarkersOf(s.own, r.Health.Statuses()), s.own.ID()); s.marker.Epoch > s.own.Epoch {
		s.moved = r.MovedDatabases(ctx, s.own)
	}
	return s, nil
}

// awaitProbes gives the first probes after the start some time to read the cache servers' markers.
func (r *RestoreReconciler) awaitProbes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, feed.Timeout)
	defer cancel()
	for ctx.Err() == nil && !r.Health.Probed(r.Topology.Current()) {
		time.Sleep(gracePoll)
	}
}

// survivors is what is left of the cluster's topologies after a possible restore.
type survivors struct {
	catalog *topology.Topology
	stored  *topology.Topology // the latest in the catalog or on a shard: it says where the rows are
	own     *topology.Topology // that or this sidecar's, whichever is later: it says where the plain keys are
	marker  topology.Marker    // the latest on a cache server
	moved   map[int]string     // see topology.SucceedWith
	heard   uint64             // the highest epoch that a peer has mentioned

	shard string   // has a new incarnation; empty: none
	held  []uint16 // its vnodes by its own copy of the topology; a move may have given some away since
	kept  bool     // it goes on with its cache, after a clean restart
}

func (s survivors) catalogIsLatest() bool {
	return !s.catalogWentBack() && max(s.marker.Epoch, s.heard) <= s.catalog.Epoch
}

func (s survivors) catalogWentBack() bool { return feed.Lacks(s.catalog, s.own) }

// successor returns the topology that flushes the shard unless its cache is kept, or all shards if the catalog has gone
// back. Its epoch is at least now in Unix milliseconds, since counting on could repeat an epoch of which no record is
// left:
//
//  1. The databases are backed up in epoch 5.
//  2. A flush commits epoch 6, and readers fill entries whose names have that number.
//  3. The sidecars stop, and all databases are restored.
//  4. A flush commits epoch 6 again, and readers find the entries of step 2.
func (s survivors) successor(now time.Time) (*topology.Topology, error) {
	if s.stored.Format() == topology.Format1 && s.own.Format() > topology.Format1 { // they lack the cluster's id
		return nil, errors.New("the databases are from before `ringside cluster upgrade`: restart all sidecars")
	}
	base := s.own
	if s.marker.Epoch > base.Epoch {
		var err error
		if base, err = topology.SucceedWith(base, s.marker, s.moved); err != nil {
			return nil, err
		}
	}
	c, rows := base.Content(), s.stored.Content()
	c.Epoch = max(base.Epoch+1, s.heard+1, uint64(max(now.UnixMilli(), 0)))
	if s.kept {
		return topology.New(c)
	}
	c.Shards, c.ShardMap, c.Overrides, c.Home, c.Tables = rows.Shards, rows.ShardMap, rows.Overrides, rows.Home, rows.Tables
	if c.Flush = topology.Same(c.Epoch); !s.catalogWentBack() {
		flush := make([]uint64, len(base.ShardTable()))
		for v := range flush {
			flush[v] = base.Flush(uint16(v))
		}
		for _, v := range slices.Concat(s.held, base.Holding(s.shard)) {
			flush[v] = c.Epoch
		}
		c.Flush = topology.Each(flush)
	}
	for i := range c.Tables {
		if c.Tables[i].Kind.OnHome() && (s.catalogWentBack() || s.shard == base.Home()) {
			c.Tables[i].Flush = c.Epoch
		}
	}
	if len(c.Results.Tables) > 0 {
		c.Results.Flush = c.Epoch // also for a shard without vnodes
		homeStands := s.shard != base.Home() && !s.catalogWentBack()
		if homeStands && c.Format >= enrolment.KeyedFormat {
			c.Results.Remote = enrolment.RemoteFlush{Epoch: c.Epoch, Home: base.Results().HomeFlush()}
		}
	}
	return topology.New(c)
}
