package mover

import (
	"context"
	"sync"
	"time"

	"ringside/internal/wait"
)

// work is what is done to the rows of a page.
type work int

const (
	copying  work = iota
	checking      // comparing or deleting
)

const (
	// checkFactor is how many times faster than a move's rate its rows are compared and deleted. Both cost far less
	// than copying, and must keep up with it, but a low rate has to spare the shards in every step.
	checkFactor = 10
	// pagesPerSecond divides a rate into pages. More would add to the fixed costs, fewer would come in bursts.
	pagesPerSecond = 4
	// paceCredit is how much lost time a move may make up for by going faster than its rate.
	paceCredit = 500 * time.Millisecond
)

// pace is the rate that an operator has set for a move. All its parts share it.
type pace struct {
	rate int // rows a second
	// copier lets one part at a time be copied, while the one before it is compared and cut over.
	copier *turn

	mu  sync.Mutex
	due [2]time.Time // by work: when the rows that are done have had their time
}

// fastest is a rate that no move reaches. Higher ones are cut to it, so that no product overflows.
const fastest = 100_000_000

func newPace(rate int) *pace { return &pace{rate: min(rate, fastest), copier: newTurn()} }

func (p *pace) of(w work) int {
	if w == checking {
		return p.rate * checkFactor
	}
	return p.rate
}

// owe returns how long to wait after a page that took so long. Pure but for its own state.
func (p *pace) owe(w work, rows int64, took time.Duration, now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	begun, due := now.Add(-took), &p.due[w]
	if due.IsZero() {
		*due = begun
	} else if earliest := begun.Add(-paceCredit); due.Before(earliest) {
		*due = earliest
	}
	*due = due.Add(timeFor(rows, p.of(w)))
	return max(due.Sub(now), 0)
}

func timeFor(rows int64, rate int) time.Duration {
	return time.Duration(float64(rows) / float64(rate) * float64(time.Second))
}

// pager returns a pager whose pages suit the part's pace.
func (t *throttle) pager(at cursor, tables []table, s *scope, x *indexer, w work) *pager {
	c := newPager(at, tables, s)
	c.longest, c.indexer = t.cfg.Page, x
	if t.pace != nil {
		c.most = min(max(t.pace.of(w)/pagesPerSecond, 1), maxPage)
		c.size = min(c.size, c.most)
	}
	return c
}

// afterPage waits after a page: for as long as the move's rate asks, or else as the shards' load does.
func (t *throttle) afterPage(ctx context.Context, w work, rows int64, took time.Duration) error {
	if t.pace == nil {
		return t.rest(ctx, took)
	}
	return wait.Sleep(ctx, t.pace.owe(w, rows, took, time.Now()))
}
