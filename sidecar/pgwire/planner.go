package pgwire

import (
	"context"
	"runtime"

	"ringside/internal/failpoint"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

const (
	// planCacheSize is the memory for the plans of all clients, in bytes.
	planCacheSize = 16 << 20
	// longText is the size from which a text is scanned off the loop, and parsed only while no other long one is: its
	// tree takes many times as much memory.
	longText = 128 << 10
)

// planner is what all workers share to turn texts into plans.
type planner struct {
	cache *plan.Cache
	// Semaphores, which bound the memory of parsing.
	short, long chan struct{}
}

func newPlanner() *planner {
	return &planner{
		cache: plan.NewCache(planCacheSize), short: make(chan struct{}, max(2, runtime.GOMAXPROCS(0))),
		long: make(chan struct{}, 1),
	}
}

// analyze runs on a goroutine. It returns nil if ctx ends first, when no worker runs any more.
func (p *planner) analyze(ctx context.Context, scanned *syntax.Scanned) *plan.Statement {
	turns := p.short
	if len(scanned.Text) >= longText {
		turns = p.long
	}
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		failpoint.At(failpoint.SQLParsing)
		return plan.Analyze(scanned)
	case <-ctx.Done():
		return nil
	}
}

// plan fills st with the first statement of sql, and returns the rest. st aliases sql and the worker's scanner.
func (w *worker) plan(sql []byte, st *statement) (rest []byte, err error) {
	failpoint.At(failpoint.SQLPlanning)
	*st = statement{scanned: st.scanned}
	w.scanner.Backslashes, w.scanner.ASCIIOnly = w.c.dialect.backslashes, w.c.dialect.asciiOnly
	if len(sql) < longText {
		rest, err = w.scanner.Next(sql, &st.scanned)
	} else {
		rest, err = w.scanOffLoop(sql, &st.scanned)
	}
	if err != nil {
		return nil, err
	}
	if st.sql = sql; len(rest) > 0 {
		st.sql = sql[:len(sql)-len(rest)]
	}
	if len(st.scanned.Text) == 0 {
		return nil, nil
	}
	if st.plan = w.e.planner.cache.Get(st.scanned.Shape); st.plan != nil {
		w.e.counts.planHits++
		return rest, nil
	}
	w.e.counts.planMisses++
	w.offload(func(ctx context.Context) { st.plan = w.e.planner.analyze(ctx, &st.scanned) })
	if st.plan.Cacheable {
		w.e.planner.cache.Put(st.scanned.Shape, st.plan)
	}
	return rest, nil
}

func (w *worker) scanOffLoop(sql []byte, into *syntax.Scanned) (rest []byte, err error) {
	w.offload(func(context.Context) { rest, err = w.scanner.Next(sql, into) })
	return rest, err
}
