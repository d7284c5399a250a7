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

// Statements below these two limits reserve no memory from the budget.
const (
	// smallText is the length in bytes from which a text reserves memory for its syntax tree. For shorter texts, the
	// planner's semaphores bound that memory.
	smallText = 16 << 10
	// fewLiterals is how many literals a scan may find without reserving memory for them.
	fewLiterals = exec.LongText / 2
)

// planner turns SQL texts into plans for all clients of one event loop.
type planner struct {
	// cache has the plans of recent statements, by their shape, which is the text without its literals.
	cache *plan.Cache
	// short is the semaphore that bounds how many texts below exec.LongText are parsed at once, and so their memory.
	short chan struct{}
	// long is the semaphore that lets only one text of exec.LongText or more be parsed at a time. Its syntax tree takes
	// many times the memory of the text.
	long chan struct{}
}

// newPlanner returns a planner with an empty cache.
func newPlanner() *planner {
	return &planner{
		cache: plan.NewCache(planCacheSize), short: make(chan struct{}, max(2, runtime.GOMAXPROCS(0))),
		long: make(chan struct{}, 1),
	}
}

// analyze waits for a semaphore, and then parses and plans a scanned statement. It runs off the event loop. It returns
// nil if ctx ends first, which happens only when the loop's tasks have stopped.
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

// Analyze scans and plans the first statement of sql into st, and returns the text after it. st.Plan is nil if the
// statement is empty. st points into sql and into the router's scanner, so it is valid only until the next call.
// Analyze waits for the parser unless the plan is cached, and reserves memory for a long text.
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

// scanOffLoop scans the first statement of a long text on a goroutine, and returns the text after it. If the statement
// has more than fewLiterals literals, it reserves memory for them and scans again.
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
