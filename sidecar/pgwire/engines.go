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
	// yieldSeldom is as long as the runtime lets any goroutine run. Each yield moves a loop to another thread, and an
	// engine yields by itself whenever it has given a goroutine work.
	yieldSeldom = 10 * time.Millisecond

	// A session serves only the clients of its own loop. So another loop is used only once each has clientsOfLoop
	// clients, and while the sidecar's fair part of every shard's slots leaves each loop slotsOfLoop.
	clientsOfLoop = 16
	slotsOfLoop   = 4
)

// engines are the endpoint's event loops, and what they share. To each other they are otherwise as sidecars are. Any
// goroutine may use it.
type engines struct {
	each []*engine

	schemas     *schemas.Source
	catalogs    *results.Catalogs
	deadlocks   *deadlock.Detector
	memory      *memory.Budget
	storing     *resultcache.Budget
	panics      *panics.Reporter
	alterations atomic.Uint64 // counts the transactions that may have committed DDL
}

// newEngines opens the loops' descriptors and nothing else.
func newEngines(cfg Config, deps Deps) (*engines, error) {
	all := &engines{
		memory:  memory.NewBudget(cmp.Or(cfg.MaxMemory, math.MaxInt), cfg.QueryWait),
		storing: &resultcache.Budget{Rate: cfg.ResultRate, TTL: cfg.ResultTTL},
		panics:  panics.NewReporter(deps.Registerer, deps.Log),
	}
	watcher := schema.WatcherOf(deps.Shards, deps.Shards)
	all.catalogs = results.NewCatalogs(watcher)
	all.schemas = schemas.New(deps.Topology, watcher, deps.HomeCatalog, all.panics)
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

// run returns when all loops have ended, which they do with ctx or with the first one that fails.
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

// abandon is for loops that have not run.
func (all *engines) abandon() {
	for _, e := range all.each {
		e.stop()
		e.wait()
	}
}

// submit has do run on each loop that has not ended, and returns how many those are.
func (all *engines) submit(do func(*engine)) (running int) {
	for _, e := range all.each {
		if e.runner.Submit(func() { do(e) }) {
			running++
		}
	}
	return running
}

// gather returns what ask says on each loop, in no order. ok is false if one has not answered within snapshotWithin.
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

func (all *engines) receive(message []byte) {
	managers := each.Map(all.each, func(e *engine) *txn.Manager { return e.txns })
	txn.Receive(managers, message)
}

// of returns the engine that has the client with an id, if any has.
func (all *engines) of(id uint32) *engine { return all.each[id%uint32(len(all.each))] }

// choose returns the engine for a new client, and counts that client. clients includes it. slots is the least of the
// sidecar's fair parts of the shards' slots.
func (all *engines) choose(clients, slots int) *engine {
	e := slices.MinFunc(all.each[:loopsInUse(len(all.each), clients, slots)], func(a, b *engine) int {
		return cmp.Compare(a.load.Load(), b.load.Load())
	})
	e.load.Add(1)
	return e
}

func loopsInUse(loops, clients, slots int) int {
	return max(min(loops, (clients+clientsOfLoop-1)/clientsOfLoop, slots/slotsOfLoop), 1)
}
