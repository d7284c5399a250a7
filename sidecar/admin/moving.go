package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// The catalog is asked for the moves at most every movesFresh, however many pages are open.
const (
	movesFresh  = 1500 * time.Millisecond
	movesWithin = 2 * time.Second
)

// errMovesLate is why the page has no news of moves while the catalog is being asked.
var errMovesLate = errors.New("the catalog has not answered yet")

// watchedMoves returns the parts of the latest moves, and why they may be old.
func (s *Server) watchedMoves(ctx context.Context) ([]MovePart, error) {
	parts, recent, err := s.moves.get(ctx)
	if !recent && err == nil {
		err = errMovesLate
	}
	return parts, err
}

// moving is what the page says of what is under way.
type moving struct {
	Shards    []ShardProgress // while the ring changes: how far each has come
	Done      int             // of them
	Handovers []HandoverProgress
	Servers   []ServerProgress // those that are not as they should be
	Lost      []Loss
	Moves     []moveRow // under way, and the latest one if some of it failed
	Ended     []moveRow
	Fault     string // why the moves may be old
}

// Nothing says whether all is quiet, whatever was before.
func (m *moving) Nothing() bool {
	return len(m.Shards) == 0 && len(m.Handovers) == 0 && len(m.Servers) == 0 && len(m.Moves) == 0 && m.Fault == ""
}

// moveRow is one move of vnodes between shards.
type moveRow struct {
	ID           int64
	Open         bool // some of it is still to be done
	Parts        int
	ByState      map[string]int // parts
	Vnodes       int            // in all
	VnodesDone   int
	Rows, Copied int64
	Blocked      float64 // the longest that writes were blocked, in milliseconds
	Shown        []MovePart
	Hidden       int     // parts of interest that are not shown
	done         float64 // vnodes, with those of which some is copied
}

// States counts the parts in words, such as "3 done".
func (r moveRow) States() []string {
	return each.Map(slices.Sorted(maps.Keys(r.ByState)), func(state string) string {
		return fmt.Sprintf("%d %s", r.ByState[state], state)
	})
}

// Percent is how far the move is.
func (r moveRow) Percent() int { return int(100 * r.done / float64(max(1, r.Vnodes))) }

// partsShown bounds how many parts of a move are listed.
const partsShown = 8

func newMoving(p Progress, parts []MovePart, fault error) *moving {
	m := &moving{Lost: p.Lost}
	for i, row := range moveRows(parts) {
		if row.Open || i == 0 && row.ByState["failed"] > 0 {
			m.Moves = append(m.Moves, row)
		} else {
			m.Ended = append(m.Ended, row)
		}
	}
	if fault != nil {
		m.Fault = fault.Error()
	}
	for _, h := range p.Handovers {
		if !h.Done || h.Fault != "" || p.Changing {
			m.Handovers = append(m.Handovers, h)
		}
	}
	for _, s := range p.Servers {
		if len(s.Votes) > 0 || !s.Well || s.State != topology.Active {
			m.Servers = append(m.Servers, s)
		}
	}
	if p.Changing {
		m.Shards = p.Shards
		m.Done += each.Count(p.Shards, func(s ShardProgress) bool { return s.Done })
	}
	return m
}

// moveRows sums up the parts of each move, the latest move first.
func moveRows(parts []MovePart) []moveRow {
	var rows []moveRow
	for _, p := range parts {
		i := slices.IndexFunc(rows, func(r moveRow) bool { return r.ID == p.Move })
		if i < 0 {
			i = len(rows)
			rows = append(rows, moveRow{ID: p.Move, ByState: map[string]int{}})
		}
		r := &rows[i]
		r.Parts++
		r.ByState[p.State]++
		r.Vnodes += p.Vnodes
		r.Rows += p.Rows
		r.Copied += min(p.Copied, p.Rows)
		r.Blocked = max(r.Blocked, p.Blocked)
		switch p.State {
		case "done":
			r.VnodesDone += p.Vnodes
			r.done += float64(p.Vnodes)
		case "running":
			r.Open = true
			if p.Rows > 0 {
				r.done += 0.95 * min(1, float64(p.Copied)/float64(p.Rows)) * float64(p.Vnodes) // the rest is the cut-over
			}
		case "waiting":
			r.Open = true
		}
		if p.State == "running" || p.State == "failed" || p.State == "waiting" && p.Why != "" {
			if len(r.Shown) < partsShown {
				r.Shown = append(r.Shown, p)
			} else {
				r.Hidden++
			}
		}
	}
	slices.SortStableFunc(rows, func(a, b moveRow) int { return int(b.ID - a.ID) })
	return rows
}
