package origin

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/panics"
	"ringside/internal/pgpool"
	"ringside/internal/schema"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// pool is one shard under one DSN: its sessions, and what this sidecar knows of its rows and its health. When the DSN
// or the replicas change in more than their logins, another pool takes its place.
type pool struct {
	name     string
	conf     ShardConfig // its MaxConnections is the initial budget; sessions has the present one
	cfg      Config
	fleet    *Fleet // nil until it is part of one
	sessions *pgpool.Pool
	word     *word
	log      *slog.Logger
	timings  poolTimings
	panics   *panics.Reporter
	patience shard.Patience

	door Door                        // see Fleet.GuardDoors; may be nil
	owns func(topology []byte) error // see Fleet.GuardOwner; nil: no check

	overdue   func(name string, overdue bool) // see Fleet.OnOverdue; may be nil
	dsn       atomic.Pointer[string]          // that of conf, with the present password
	directDSN atomic.Pointer[string]          // leads past a pooler; it changes without another pool

	locked atomic.Uint64 // statements that ended because of another transaction's lock

	contendedAt atomic.Pointer[time.Time] // when a poll last found LockGlobal contended; nil: never

	poke wait.Trigger
	stop chan struct{} // closed when the pool is removed

	state struct {
		sync.Mutex
		downSince     time.Time
		lastError     string
		misconfigured bool   // lastError is a set-up error
		installError  string // see noteInstall
	}
	tables struct {
		sync.Mutex
		byName map[string]*table
	}
	cascadedTo sync.Map // its keys are the tables that a write has changed without a report trigger

	watcher  *schema.Watcher
	readings readings
	spread   spreadSchemas
	uniques  uniqueState
	copies   *sequenceCopies

	verdicts stateVerdicts

	batchers  batchers
	rowQueues rowQueues
	summary   summary
	installed atomic.Bool // see Fleet.Installed
	hasStored atomic.Bool // by the last poll: the shard has the functions that keep plans
	keyed     atomic.Bool // loads look at overrides of single shard keys

	replicas []*replica    // of a primary
	turn     atomic.Uint64 // counts through them
	marks    markReader    // for them
	standby  *replica      // whose pool this is; nil: a primary's
}

// newPool opens no connection.
func newPool(conf ShardConfig, cfg Config, limit int, w *word, timings poolTimings, door Door, owns func([]byte) error,
	log *slog.Logger) (*pool, error) {
	p := &pool{
		watcher: cfg.watcher,
		name:    conf.Name, conf: conf, cfg: cfg, word: w, log: log, timings: timings, door: door, owns: owns,
		poke: wait.NewTrigger(),
		stop: make(chan struct{}),
	}
	p.verdicts.wanted = wait.NewTrigger()
	p.tables.byName = map[string]*table{}
	p.spread.loads, p.spread.versions = p.watcher.NewFlight(), map[string]tableVersion{}
	p.batchers.of = map[*keyspace.Keyspace]*batcher{}
	connection, err := p.configure(conf.DSN)
	if err == nil {
		p.sessions, err = pgpool.New(connection, p.sessionsConfig(limit))
	}
	if err != nil {
		return nil, fmt.Errorf("shard %q: %w", conf.Name, err)
	}
	if err := p.addReplicas(limit); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *pool) connectionOptions() pgpool.Options {
	return pgpool.Options{
		Standby:                  p.conf.standby,
		ApplicationName:          p.cfg.ApplicationName,
		ConnectTimeout:           p.cfg.ConnectTimeout,
		BoundLookup:              true,
		StatementTimeout:         p.cfg.LoadTimeout,
		LockTimeout:              p.cfg.LockTimeout,
		IdleInTransactionTimeout: p.cfg.WriteTimeout,
		UTF8:                     true,
		FixedFormats:             true,
	}
}

func (p *pool) sessionsConfig(limit int) pgpool.Config {
	return pgpool.Config{
		Name:           p.name,
		Standby:        p.conf.standby,
		Budget:         p.conf.MaxConnections,
		Share:          limit,
		QueueLimit:     p.cfg.QueueLimit,
		QueueWait:      p.cfg.QueueWait,
		AcquireTimeout: p.cfg.loadLimit(),
		SlotTimeout:    p.cfg.LoadTimeout,
		Semaphore:      pgpool.ConnectSemaphore(p.door),
		Verify:         p.checkOpened,
		Home:           clientDefaults{p},
		Patience:       &p.patience,
		WakeMonitor:    p.askNow,
		Log:            p.log,
	}
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// setLimit implements Fleet.SetLimit, for the shard and for each of its replicas.
func (p *pool) setLimit(n int) {
	for _, r := range p.replicas {
		r.pool.setLimit(n)
	}
	p.sessions.SetShare(n)
}

// setFleet implements Fleet.SetFleet, for the shard and for each of its replicas.
func (p *pool) setFleet(sidecars pgpool.Fleet) {
	for _, r := range p.replicas {
		r.pool.setFleet(sidecars)
	}
	p.sessions.SetFleet(sidecars)
}

// setBudget changes the budget of the shard and of each of its replicas.
func (p *pool) setBudget(n int) {
	for _, r := range p.replicas {
		r.pool.setBudget(n)
	}
	p.sessions.SetBudget(n)
}

// conclude does what an error asks of the pool.
func (p *pool) conclude(err error) {
	r := react(err)
	if r.reset {
		p.sessions.Reset()
	}
	if r.ask {
		p.askNow()
	}
}

// askNow wakes the poller. Never blocks.
func (p *pool) askNow() { p.poke.Wake() }

// markDown makes requests fail at once. Only the poller calls it.
func (p *pool) markDown(err error) {
	p.state.Lock()
	first := p.state.downSince.IsZero()
	if first {
		p.state.downSince = time.Now()
	}
	p.state.lastError, p.state.misconfigured = err.Error(), isMisconfigured(err)
	p.state.Unlock()
	p.sessions.Refuse(err)
	p.readings.abort(err)
	if first {
		p.sessions.Reset() // its idle connections lead nowhere
		p.log.Warn(p.conf.role()+" is down", "shard", p.name, "error", err)
	}
}

// markUp ends markDown. Only the poller calls it.
func (p *pool) markUp() {
	p.state.Lock()
	since := p.state.downSince
	p.state.downSince, p.state.lastError, p.state.misconfigured = time.Time{}, "", false
	p.tellClients()
	p.state.Unlock()
	if !since.IsZero() {
		p.sessions.Resume()
		p.log.Info(p.conf.role()+" is back", "shard", p.name, "after", time.Since(since).Round(time.Millisecond))
	}
}

// markWrong notes an error that is no reason to refuse requests. Only the poller calls it.
func (p *pool) markWrong(err error) {
	p.state.Lock()
	changed := p.state.lastError != err.Error()
	p.state.lastError, p.state.misconfigured = err.Error(), isMisconfigured(err)
	p.tellClients()
	p.state.Unlock()
	switch {
	case changed && p.conf.standby && errors.Is(err, errNotSetUp): // `status` warns if that lasts
		p.log.Info("replica has not replayed its shard's set-up yet", "shard", p.name)
	case changed && p.conf.standby:
		p.log.Warn("replica is not used", "shard", p.name, "error", err)
	case changed && errors.Is(err, errNotSetUp) && !p.installed.Load(): // Install reports its own errors
		p.log.Debug("shard is not set up yet", "shard", p.name)
	case changed:
		p.log.Warn("a poll of a shard failed", "shard", p.name, "error", err)
	}
}

// retire makes the pool refuse everything and its poller end. It does not wait.
func (p *pool) retire(why error) {
	refusal := &shard.DownError{Shard: p.name, Err: why}
	p.sessions.Refuse(refusal)
	p.readings.abort(refusal)
	close(p.stop)
	for _, r := range p.replicas {
		r.pool.retire(why)
	}
}

// close waits until every connection is closed. Operations under way end by their own deadlines.
func (p *pool) close() {
	p.sessions.Close()
	for _, r := range p.replicas {
		r.pool.close()
	}
}

func (p *pool) stats(now time.Time) PoolStats {
	of := p.sessions.Stats(now)
	loads, oldest := p.queuedLoads(now)
	s := PoolStats{
		Name: p.name, Limit: of.Limit, Budget: p.sessions.Budget(),
		Pooled: of.Pooled, Shortfall: p.sessions.Shortfall(), Warning: p.sessions.Shortage().String(),
		InUse: of.InUse, Idle: of.Idle, Refused: of.NoSlot, Locked: p.locked.Load(),
		Waiting: of.Waiting + loads, OldestWait: max(of.OldestWait, oldest), Served: of.Served, Held: of.Held,
		ShedFull: of.ShedFull, ShedLate: of.ShedLate, LastShed: of.LastShed,
		Spared: of.BackgroundServed, SpareShed: of.BackgroundShed, Activity: of.Activity, SQLStalled: of.ClientsStalled,
	}
	for _, r := range p.replicas {
		s.Replicas = append(s.Replicas, r.stats(now))
	}
	box := p.word.remembers()
	s.Outbox, s.OldestRow = int(box.rows), time.Duration(box.oldest*float64(time.Second))
	p.state.Lock()
	defer p.state.Unlock()
	s.DownSince, s.LastError = p.state.downSince, p.state.lastError
	if s.SetupError = p.state.installError; p.state.misconfigured {
		s.SetupError = s.LastError
	}
	if difference := p.sessions.Difference(); difference != nil {
		s.SetupError = cmp.Or(s.SetupError, difference.Error())
	}
	s.Diagnosis = Diagnose(s, now)
	return s
}

// poolTimings are the pool's own children of the metrics that are recorded as they occur.
type poolTimings struct {
	load, write, poll, batch prometheus.Observer
	relayed                  prometheus.Counter
}

// lostOnce reports whether a call that failed with err, having changed nothing, deserves its one repetition over another session: the connection had died
// in the pool, led to a server that is a standby by now, or had lost the statements that were prepared on it.
func lostOnce(err error) bool {
	if errors.Is(err, shard.ErrOutcomeUnknown) {
		return false
	}
	switch code(err) {
	case codeFeature, codeNoStatement, codeReadOnly:
		return true
	}
	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return false
	}
	return errors.Is(err, errReadOnly) || isLost(err)
}
