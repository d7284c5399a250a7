package origin

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/panics"
	"ringside/internal/pgpool"
	"ringside/internal/schema"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Fleet is the shards by name. It is safe for concurrent use.
//
// Order of calls: New, OnView, OnWithheld, Apply and SetLimit as often as needed, Run once, everything else at any time after Apply, Close after
// Run has returned.
type Fleet struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	panics  *panics.Reporter

	mu       sync.RWMutex
	pools    map[string]*pool
	words    map[string]*word
	limits   map[string]int // as given to SetLimit
	sidecars pgpool.Fleet   // as given to SetFleet
	heard    func(name string, v shard.View)
	holds    func(name string)
	overdue  func(name string, overdue bool)
	door     Door
	owns     func(topology []byte) error
	closed   bool
	changed  wait.Trigger                     // there are pools that nobody watches
	current  atomic.Pointer[map[string]*pool] // as pools, for who takes no lock

	defaults *homeDefaults

	incarnations *incarnationWatch // guarded by mu; see WatchIncarnations

	closing sync.WaitGroup // pools that were taken out
}

// New returns a Fleet without shards. It does no I/O. cfg must be valid; its zero fields take their defaults. A nil reg
// keeps the metrics to itself, a nil log discards.
func New(cfg Config, reg prometheus.Registerer, log *slog.Logger) *Fleet {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	if reg == nil {
		reg = prometheus.NewRegistry()
	}
	f := &Fleet{
		cfg: cfg.WithDefaults(), log: log,
		pools: map[string]*pool{}, words: map[string]*word{}, limits: map[string]int{},
		changed: wait.NewTrigger(),
	}
	f.defaults = newHomeDefaults(f)
	f.cfg.watcher = schema.WatcherOf(cfg.Layout, f)
	f.metrics = newMetrics(reg, f.Pools)
	f.panics = panics.NewReporter(reg, log)
	f.cfg.watcher.Panics = f.panics
	return f
}

// OnView sets what is called when a shard's view is heard to be newer than any before. It is called by whoever heard it, one call at a
// time per shard, and must neither block nor call the Fleet. Set it before Apply.
func (f *Fleet) OnView(fn func(name string, v shard.View)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.heard = fn
	f.eachWord(func(w *word) { w.heard = fn })
}

// OnWithheld sets what is called whenever a shard says that it withholds rows, by whoever asked it. It must neither block nor call the Fleet. Set it before Apply.
func (f *Fleet) OnWithheld(fn func(name string)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.holds = fn
	f.eachWord(func(w *word) { w.holds = fn })
}

// eachWord changes what is kept of each shard's word. f.mu is held.
func (f *Fleet) eachWord(change func(w *word)) {
	for _, w := range f.words {
		w.mu.Lock()
		change(w)
		w.mu.Unlock()
	}
}

// GuardDoors makes sessions be opened through door, so that the cluster keeps within a shard's budget also while they are opened. Set it before Apply.
func (f *Fleet) GuardDoors(door Door) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.door = door
}

// Apply makes the fleet consist of exactly these shards. Connections are opened when they are needed, so Apply never waits for the network.
// If a shard is invalid nothing changes, and the error names it without its secrets.
// A shard whose DSN or replicas changed gets new connections; those of its former pool end with the operations that use
// them. A changed budget, password or certificate takes effect in the pool as it is, and no request fails because of
// it.
func (f *Fleet) Apply(shards []ShardConfig) error {
	var errs []error
	wanted := map[string]ShardConfig{}
	for _, s := range shards {
		if err := s.Validate(); err != nil {
			errs = append(errs, err)
		} else if _, twice := wanted[s.Name]; twice {
			errs = append(errs, errors.New("shard "+s.Name+" is given twice"))
		}
		wanted[s.Name] = s
	}
	if errs != nil {
		return errors.Join(errs...)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return errShutDown
	}
	fresh := map[string]*pool{}
	for name, s := range wanted {
		if old := f.pools[name]; old != nil && old.conf.sameServers(s) {
			continue
		}
		p, err := newPool(s, f.cfg, f.limitLocked(s), f.wordLocked(name), f.metrics.timings(name), f.door, f.owns, f.log)
		if err != nil {
			for _, made := range fresh {
				made.close()
			}
			return err
		}
		p.overdue = f.overdue
		p.panics = f.panics
		p.copies = newSequenceCopies(f)
		p.fleet = f
		for _, r := range p.replicas {
			r.pool.fleet = f
		}
		fresh[name] = p
	}
	for name, old := range f.pools {
		next, replaced := fresh[name]
		if _, stays := wanted[name]; stays && !replaced {
			continue
		}
		if !replaced {
			old.word.unlearn(nil)
			f.metrics.forget(name)
		} else if !sameButLogin(next.conf.DSN, old.conf.DSN) {
			old.word.unlearn(next)
		}
		delete(f.pools, name)
		old.retire(errRemoved)
		f.closing.Go(old.close)
	}
	for name, p := range fresh {
		f.pools[name] = p
		p.word.listen(p)
	}
	for name, p := range f.pools {
		if fresh[name] == nil {
			p.relogin(wanted[name])
		}
		direct := cmp.Or(wanted[name].DirectDSN, wanted[name].DSN)
		p.directDSN.Store(&direct)
		p.sessions.Clients().SetDSN(direct)
		p.setFleet(f.sidecars)
		if budget := wanted[name].MaxConnections; budget != p.sessions.Budget() {
			p.setBudget(budget)
			p.setLimit(f.limitLocked(wanted[name]))
		}
	}
	current := maps.Clone(f.pools)
	if before := f.current.Swap(&current); before != nil && len(*before) == 1 && len(current) > 1 {
		for _, p := range *before { // its sessions have started without the defaults that all shards now share
			p.sessions.Clients().OutdateDefaults()
		}
	}
	f.changed.Wake()
	return nil
}

// limitLocked is what SetLimit has set for the shard, or else all its slots.
func (f *Fleet) limitLocked(s ShardConfig) int {
	if limit, ok := f.limits[s.Name]; ok {
		return limit
	}
	return Seats(s.MaxConnections)
}

// Run asks every shard for its view, more often than every ViewTTL/2, until ctx ends. It returns nil then, after all its pollers have ended.
func (f *Fleet) Run(ctx context.Context) error {
	var pollers sync.WaitGroup
	defer pollers.Wait()
	pollers.Go(func() { f.defaults.run(ctx) })
	watched := map[*pool]bool{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.changed:
			current := map[*pool]bool{}
			for _, p := range f.all() {
				current[p] = true
				if !watched[p] {
					pollers.Go(func() { p.watch(ctx) })
					pollers.Go(func() { p.recheckTables(ctx) })
					pollers.Go(func() { p.keepVerdicts(ctx) })
					for _, r := range p.replicas {
						pollers.Go(func() { r.pool.watch(ctx) })
					}
				}
			}
			watched = current
		}
	}
}

// Confirmation returns where the shard's last word is kept. It is the same for a name as long as the Fleet lives, also while the shard is
// not, or not yet, part of it. Every load, write and poll writes it.
func (f *Fleet) Confirmation(name string) *shard.Confirmation {
	f.mu.RLock()
	known := f.words[name]
	f.mu.RUnlock()
	if known != nil {
		return &known.confirmation
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return &f.wordLocked(name).confirmation
}

func (f *Fleet) wordLocked(name string) *word {
	w := f.words[name]
	if w == nil {
		w = &word{name: name, heard: f.heard, holds: f.holds, incarnation: incarnation{watch: f.incarnations}}
		f.words[name] = w
	}
	return w
}

// Down returns the *shard.DownError that requests to a shard are refused with at once while it is known to be down; nil when it is not known
// to be. Any goroutine; never blocks.
func (f *Fleet) Down(name string) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	return p.sessions.Refusal()
}

// Refuses returns the error with which a write to a shard would be refused now because too many wait already; nil: it may be tried. It counts as a request that
// was shed. Any goroutine; it takes no lock, so that refusing costs next to nothing.
func (f *Fleet) Refuses(name string) error {
	if pools := f.current.Load(); pools != nil {
		if p := (*pools)[name]; p != nil {
			return p.sessions.ShedIfFull()
		}
	}
	return nil
}

// RefusesLoads is Refuses for a load of rows of a keyspace.
func (f *Fleet) RefusesLoads(name string, ks *keyspace.Keyspace) error {
	if pools := f.current.Load(); pools != nil {
		if p := (*pools)[name]; p != nil {
			return p.batcher(ks).refuses()
		}
	}
	return nil
}

// Busy reports whether requests wait for the shard, so that what can be left should be. Any goroutine; never blocks.
func (f *Fleet) Busy(name string) bool {
	p, err := f.pool(name)
	if err != nil {
		return true
	}
	now := time.Now()
	n, _ := p.queuedLoads(now)
	return n > 0 || p.sessions.QueueStats(now).Waiting > 0
}

// Poke asks the shard for its view now, for instance because gossip hinted at a new one. It does not wait for the answer.
func (f *Fleet) Poke(name string) {
	if p, err := f.pool(name); err == nil {
		p.askNow()
	}
}

// SetLimit sets how many sessions this sidecar may hold on the shard, its poller's included: its part of the cluster's budget (Share), kept
// within 1 and Seats of MaxConnections; less than 1 says that sidecars take turns. Without it the limit is all the seats. On a decrease idle sessions beyond it are closed, and those in
// use when they are done. It may be called for a shard that is yet to be applied.
func (f *Fleet) SetLimit(name string, n int) {
	f.mu.Lock()
	f.limits[name] = n
	p := f.pools[name]
	f.mu.Unlock()
	if p != nil {
		p.setLimit(n)
	}
}

// PoolStats is a snapshot of one shard's pool.
type PoolStats struct {
	Name       string
	Budget     int           // MaxConnections of the whole cluster
	Limit      int           // sessions that this sidecar may hold
	InUse      int           // sessions that a request has, or had until it broke
	Idle       int           // sessions that nobody has
	Waiting    int           // requests that wait for one
	OldestWait time.Duration // how long the first of them has waited
	Served     uint64        // requests that got a session
	Held       time.Duration // how long sessions have been in use, all together
	ShedFull   uint64        // requests refused because the queue was full
	ShedLate   uint64        // requests refused because they had waited too long
	Spared     uint64        // times that work which nobody waits for got a session; not in Served
	SpareShed  uint64        // times that it was refused one
	Refused    uint64        // sessions for which the cluster's budget had no room
	Locked     uint64        // statements that ended because somebody else's lock was not free in time
	DownSince  time.Time     // zero while the shard is up
	LastError  string        // why it is down, or why it does not say its view; empty when all is well
	LastShed   time.Time     // when a request was last refused
	Activity   Activity      // what the shard was found to do
	Diagnosis  Diagnosis     // what all of this comes to
	Outbox     int           // rows whose cached copies are still to be deleted, by the shard's last word
	OldestRow  time.Duration // how long the first of them had waited then
	Replicas   []ReplicaStats

	Pooled     bool   // the DSN leads to a transaction pooler, whose pool size is the budget
	Shortfall  int    // sidecars that have no session at any time, because they outnumber the slots
	Warning    string // says that, and the cure; empty without a Shortfall
	SetupError string // what an operator must mend in the shard's database, role or DSN; empty if nothing is known

	SQLStalled time.Time // when a SQL client was last found to wait long for a session
}

// Pools returns a snapshot of every pool, by name.
func (f *Fleet) Pools() []PoolStats {
	now := time.Now()
	var stats []PoolStats
	for _, p := range f.all() {
		stats = append(stats, p.stats(now))
	}
	slices.SortFunc(stats, func(a, b PoolStats) int { return cmp.Compare(a.Name, b.Name) })
	return stats
}

// Close refuses every request from now on and closes all connections, waiting for operations under way no longer than they may last.
// Call it after Run has returned.
func (f *Fleet) Close() {
	f.mu.Lock()
	f.closed = true
	for name, p := range f.pools {
		delete(f.pools, name)
		p.retire(errShutDown)
		f.closing.Go(p.close)
	}
	f.closing.Go(f.cfg.watcher.Close) // it reads through these pools
	f.mu.Unlock()

	done := make(chan struct{})
	go func() {
		f.closing.Wait()
		close(done)
	}()
	bound := max(f.cfg.LoadTimeout, f.cfg.WriteTimeout, f.cfg.AdminTimeout) + pgpool.CleanupTimeout
	timer := time.NewTimer(bound)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		f.log.Warn("connections to the shards did not close in time", "waited", bound)
	}
}

func (f *Fleet) pool(name string) (*pool, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if p := f.pools[name]; p != nil {
		return p, nil
	}
	if f.closed {
		return nil, &shard.DownError{Shard: name, Err: errShutDown}
	}
	return nil, &shard.DownError{Shard: name, Err: errNotInTopology}
}

// runOn is pool.run on the named shard.
func (f *Fleet) runOn(ctx context.Context, name string, class pgpool.Class, do work) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	return p.run(ctx, class, do)
}

func (f *Fleet) all() []*pool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return slices.Collect(maps.Values(f.pools))
}
