package pgwire

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/panics"
	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/internal/sql/memory"
	"ringside/sidecar/pgwire/internal/deadlock"
	"ringside/sidecar/pgwire/internal/results"
	"ringside/sidecar/pgwire/internal/schemas"
	"ringside/sidecar/pgwire/internal/txn"
)

const (
	// yieldSeldom is how often a busy event loop yields to the Go scheduler, which is as long as the runtime lets any
	// goroutine run. Each yield moves the loop to another thread, and an engine yields anyway whenever it has given a
	// goroutine work.
	yieldSeldom = 10 * time.Millisecond

	// clientsOfLoop is how many clients each event loop in use must have, before a further loop gets any. A session
	// serves only the clients of its own loop, so fewer loops share sessions better.
	clientsOfLoop = 16
	// slotsOfLoop is the least number of connection slots that each event loop in use must get, of the sidecar's fair
	// share on every shard. A further loop is used only if that still holds.
	slotsOfLoop = 4
)

// engines are the event loops of the SQL port, and what they share. Apart from that, they are as independent of each
// other as sidecars are. Any goroutine may use this type.
type engines struct {
	// each has one engine for each event loop. The first one also runs the listener.
	each []*engine

	// schemas supplies the database schema by which statements are routed.
	schemas *schemas.Source
	// catalogs supplies the snapshots of the system catalogs that decide whether a result may be cached.
	catalogs *results.Catalogs
	// deadlocks finds and breaks the deadlocks that span several shards.
	deadlocks *deadlock.Detector
	// memory is the budget of Config.MaxMemory, from which all clients reserve for large statements.
	memory *memory.Budget
	// resultBudget limits how many bytes of results the sidecar stores in the cache in a second, and how long they
	// live.
	resultBudget *resultcache.Budget
	// panics logs and counts the panics that the SQL port recovers from.
	panics *panics.Reporter
	// alterations counts the transactions that may have committed DDL. When the count has changed, each event loop
	// forgets what the shards have said of the columns of SELECTs.
	alterations atomic.Uint64
}

// newEngines returns the engines for cfg.Loops event loops. It opens the loops' file descriptors, and starts nothing.
func newEngines(cfg Config, deps Deps) (*engines, error) {
	all := &engines{
		memory:       memory.NewBudget(cmp.Or(cfg.MaxMemory, math.MaxInt), cfg.QueryWait),
		resultBudget: &resultcache.Budget{Rate: cfg.ResultRate, TTL: cfg.ResultTTL},
		panics:       panics.NewReporter(deps.Registerer, deps.Log),
	}
	watcher := schema.WatcherOf(deps.Shards, deps.Shards)
	all.schemas = schemas.New(deps.Topology, watcher, deps.HomeCatalog, all.panics)
	all.catalogs = results.NewCatalogs(watcher, all.schemas)
	if deps.Broadcast == nil {
		deps.Broadcast = func(_ context.Context, message []byte) { all.receive(message) }
	}
	if deps.AskAll == nil {
		deps.AskAll = func(_ context.Context, question []byte) ([][]byte, bool) {
			return [][]byte{all.answer(question)}, true
		}
	}
	all.deadlocks = deadlock.NewDetector(lockView{all, deps}, deps.Log)
	var loopConfig evloop.Config
	if runtime.GOMAXPROCS(0) > 1 {
		loopConfig.YieldEvery = yieldSeldom
	}
	for range max(cfg.Loops, 1) {
		loop, err := evloop.New(loopConfig)
		if err != nil {
			all.abandon()
			return nil, fmt.Errorf("opening an event loop: %w", err)
		}
		all.each = append(all.each, newEngine(all, loop, cfg, deps))
	}
	return all, nil
}

// run runs all event loops until ctx ends or one of them fails. It returns when all have ended, with the error of a
// failed one.
func (all *engines) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { all.submit((*engine).stop) })()
	errs := make([]error, len(all.each))
	each.Parallel(all.each, func(i int, e *engine) {
		if errs[i] = e.runner.Run(); errs[i] != nil {
			e.stop()
			cancel()
		}
		e.wait()
	})
	return cmp.Or(errs...)
}

// abandon frees the engines and their event loops, in place of run, when the server cannot start.
func (all *engines) abandon() {
	for _, e := range all.each {
		e.stop()
		e.wait()
	}
}

// submit queues a call of do on each event loop that has not ended, and returns the number of those loops. It does not
// wait for the calls.
func (all *engines) submit(do func(*engine)) (running int) {
	for _, e := range all.each {
		if e.runner.Submit(func() { do(e) }) {
			running++
		}
	}
	return running
}

// gather calls ask on each event loop, and returns the answers in no particular order. If a loop has ended, or has not
// answered within snapshotWithin, it returns no answers and false.
func gather[T any](all *engines, ask func(*engine) T) (answers []T, ok bool) {
	answered := make(chan T, len(all.each))
	if all.submit(func(e *engine) { answered <- ask(e) }) < len(all.each) {
		return nil, false
	}
	for late := time.After(snapshotWithin); len(answers) < len(all.each); {
		select {
		case answer := <-answered:
			answers = append(answers, answer)
		case <-late:
			return nil, false
		}
	}
	return answers, true
}

// receive applies a migration's broadcast on all event loops. The message blocks the statements that the migration
// affects, lifts that block, or has the system catalogs read again. A block also aborts the open transactions that have
// routed such a statement, unless they are committing. receive waits a limited time for the loops to act, so it must
// not run on one of them.
func (all *engines) receive(message []byte) {
	managers := each.Map(all.each, func(e *engine) *txn.Manager { return e.txns })
	txn.Receive(managers, message)
}

// of returns the only event loop that can have the client with the process id id. That client need not exist.
func (all *engines) of(id uint32) *engine { return all.each[id%uint32(len(all.each))] }

// choose returns the event loop for a new client, and counts the client for that loop. It takes the loop with the
// fewest clients. Since loops do not share sessions, it considers only one loop for every clientsOfLoop clients,
// rounded up, and no more than can each have slotsOfLoop connections to a shard. clients is the server's number of
// clients, including the new one. slots is the sidecar's fair share of the connections that a shard allows.
func (all *engines) choose(clients, slots int) *engine {
	e := slices.MinFunc(all.each[:loopsInUse(len(all.each), clients, slots)], func(a, b *engine) int {
		return cmp.Compare(a.load.Load(), b.load.Load())
	})
	e.load.Add(1)
	return e
}

// loopsInUse returns how many of the event loops take new clients, given the number of clients and the sidecar's fair
// share of connection slots. The result is between 1 and loops.
func loopsInUse(loops, clients, slots int) int {
	return max(min(loops, (clients+clientsOfLoop-1)/clientsOfLoop, slots/slotsOfLoop), 1)
}
