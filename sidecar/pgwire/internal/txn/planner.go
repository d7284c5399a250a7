package txn

import (
	"context"
	"runtime"

	"ringside/internal/failpoint"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// planCacheSize is the memory for the plans of all clients, in bytes.
const planCacheSize = 16 << 20

// These take no reservation of memory: a text of this size, whose parsing the semaphores bound, and the scan of so many
// literals.
const (
	smallText   = 16 << 10
	fewLiterals = exec.LongText / 2
)

// planner is what all clients share to turn texts into plans.
type planner struct {
	cache *plan.Cache
	// Semaphores, which bound the memory of parsing. A long text's tree takes many times as much as the text.
	short, long chan struct{}
}

func newPlanner() *planner {
	return &planner{
		cache: plan.NewCache(planCacheSize), short: make(chan struct{}, max(2, runtime.GOMAXPROCS(0))),
		long: make(chan struct{}, 1),
	}
}

// analyze runs on a goroutine. It returns nil if ctx ends first, when no task runs any more.
func (p *planner) analyze(ctx context.Context, scanned *syntax.Scanned) *plan.Statement {
	turns := p.short
	if len(scanned.Text) >= exec.LongText {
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

// Analyze fills st with the first statement of sql, and returns the rest. st aliases sql and the router's scanner.
func (r *Router) Analyze(sql []byte, st *exec.Statement) (rest []byte, err error) {
	failpoint.At(failpoint.SQLPlanning)
	*st = exec.Statement{Scanned: st.Scanned}
	r.scanner.Backslashes = r.c.dialect.Backslashes
	r.scanner.ASCIIOnly = r.c.dialect.asciiOnly
	if r.scanner.MaxLiterals = fewLiterals; len(sql) < exec.LongText {
		rest, err = r.scanner.Next(sql, &st.Scanned)
	} else {
		rest, err = r.scanOffLoop(sql, &st.Scanned)
	}
	if err != nil {
		return nil, err
	}
	if st.SQL = sql; len(rest) > 0 {
		st.SQL = sql[:len(sql)-len(rest)]
	}
	if len(st.Scanned.Text) == 0 {
		return nil, nil
	}
	if len(st.Scanned.Text) >= smallText {
		var cost int
		r.c.task.Offload(func(context.Context) { cost = st.Scanned.TreeCost() })
		if err := r.c.Memory.Reserve(memory.Trees, cost); err != nil {
			return nil, err
		}
	}
	if st.Plan = r.c.m.planner.cache.Get(st.Scanned.Shape); st.Plan != nil {
		r.c.m.deps.Counts.PlanHits++
		return rest, nil
	}
	r.c.m.deps.Counts.PlanMisses++
	r.c.task.Offload(func(ctx context.Context) { st.Plan = r.c.m.planner.analyze(ctx, &st.Scanned) })
	if st.Plan.Cacheable {
		r.c.m.planner.cache.Put(st.Scanned.Shape, st.Plan)
	}
	return rest, nil
}

// scanOffLoop scans a text again if it has so many literals that memory has to be reserved for them.
func (r *Router) scanOffLoop(sql []byte, into *syntax.Scanned) (rest []byte, err error) {
	scan := func(context.Context) { rest, err = r.scanner.Next(sql, into) }
	if r.c.task.Offload(scan); err != syntax.ErrManyLiterals {
		return rest, err
	}
	r.scanner.MaxLiterals = min(len(sql)/2, syntax.MostLiterals(r.c.m.cfg.MaxMemory))
	if err := r.c.Memory.Reserve(memory.Trees, syntax.ScanCost(r.scanner.MaxLiterals)); err != nil {
		return nil, err
	}
	r.c.task.Offload(scan)
	return rest, err
}
