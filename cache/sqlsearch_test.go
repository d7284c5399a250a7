//go:build !race

package cache

import (
	"testing"

	"ringside/internal/rig"
)

// The part of the model that is a transaction of the SQL endpoint. It differs from the other writers in three ways. It
// changes its rows while it holds no lock, so phases pass meanwhile. It learns its view from the shard at the commit,
// not from its sidecar. And it has two rows, which it poisons and cleans in batches (dueEntries). Readers ask for the
// second row only: the first one stands for all others, which matter only by holding the writer up.

// sqlRules are the steps of that writer that can be left out, beside those in rules.
type sqlRules struct {
	lateView    bool // the view is read after the lock is taken, not in the transaction's snapshot
	waitsFrozen bool // it does not commit while the copies are frozen
	everyRow    bool // it is acknowledged when all rows are clean, not the first one

	// flushes makes it a writer that does not know its keys. The change of the model is then its flush, which gives
	// the row's entry another name. Like the loss of a server, that hands nothing over.
	flushes     bool
	commitFirst bool // the flush begins after the commit
	outlasts    bool // it is acknowledged when no sidecar trusts the view from before the flush
}

// Further steps of that writer.
const (
	changed  = renewing + 1 + iota // its rows are, and it holds no lock
	flushing                       // it has committed
)

// sqlIndex is its place in the poison, after the other writers.
const sqlIndex = 2

type sqlWriter struct {
	step, view, version, committedIn uint8
	left, other                      uint8 // the copies to poison or clean: of the row that is read, and of the first
	round                            uint8 // those of left that are in the pipelines
}

func (m *model) writeSQL(s modelState, next func(modelState)) {
	w := s.sql
	if w.step == poisoning || w.step == cleaning {
		dead := s
		dead.sql = sqlWriter{step: stopped}
		next(dead)
	}
	switch n := s; {
	case m.sql.flushes:
		m.flushSQL(s, next)
	case w.step == idle:
		if n.sql.step = changed; !m.sql.lateView {
			n.sql.view = viewIn(s.phase)
		}
		next(n)
	case w.step == changed:
		if m.sql.lateView {
			w.view = viewIn(s.phase)
		}
		if !m.copies[w.view].Frozen || !m.sql.waitsFrozen { // else it gives up the lock, and is where it was
			n.sql = sqlWriter{step: poisoning, view: w.view, left: m.cleans(w.view)}
			next(n)
		}
	case w.step == poisoning && w.left != 0 && m.poison:
		m.each(reachable(s, w.left), func(e uint8) {
			n := s
			n.sql.left, n.entry[e] = w.left&^(1<<e), poisonedBy(s.entry[e], sqlIndex)
			next(n)
		})
	case w.step == poisoning:
		n.version++
		n.sql = sqlWriter{cleaning, w.view, n.version, s.phase, m.cleans(w.view), m.cleans(w.view), 0}
		next(n)
	case w.step == cleaning:
		m.cleanSQL(s, next)
	}
}

func reachable(s modelState, copies uint8) uint8 {
	if s.unreachable {
		return copies &^ (1 << x)
	}
	return copies
}

// cleanSQL cleans in rounds, and then looks for new copies as every writer does.
func (m *model) cleanSQL(s modelState, next func(modelState)) {
	w, n := s.sql, s
	finished := !m.rules.clean || w.other == 0 && (w.left == 0 || !m.sql.everyRow)
	switch more := m.cleans(s.phase) &^ m.cleans(w.view); {
	case !finished && w.round == 0:
		var ofOther uint8
		ofOther, n.sql.round = m.nextRound(w.other, w.left)
		next(n) // the first row's entry fails
		n.sql.other &^= reachable(s, ofOther)
		next(n)
	case !finished:
		m.each(reachable(s, w.round), func(e uint8) {
			n := s
			n.sql.round &^= 1 << e
			next(n) // it fails, and is due again in the next round
			n.sql.left, n.entry[e] = w.left&^(1<<e), without(s.entry[e], sqlIndex)
			m.near.deleted(&n, sqlIndex, false)
			next(n)
		})
	case m.guard && more != 0 && s.phase > w.committedIn+1:
		n.sql = sqlWriter{cleaning, s.phase, w.version, s.phase, more, more, 0}
		next(n)
	default:
		m.near.acknowledges(&n, sqlIndex, w.view, w.committedIn)
		n.sql, n.acked = sqlWriter{step: stopped}, max(s.acked, w.version)
		next(n)
	}
}

// nextRound returns which of the copies that two rows have left are cleaned at the same time.
func (m *model) nextRound(first, second uint8) (ofFirst, ofSecond uint8) {
	if !m.order {
		return first, second
	}
	done := []bool{first&(1<<x) == 0, first&(1<<y) == 0, second&(1<<x) == 0, second&(1<<y) == 0}
	var due [2]uint8
	for _, i := range dueEntries([]bool{true, false, true, false}, done) {
		due[i/2] |= 1 << (i % 2)
	}
	return due[0], due[1]
}

// flushSQL is the writer that flushes. The state's unreachable says that the flush is committed.
func (m *model) flushSQL(s modelState, next func(modelState)) {
	n := s
	if !s.unreachable && (s.sql.step == flushing || !m.sql.commitFirst) {
		n.unreachable = true
		next(n)
		n = s
	}
	switch s.sql.step {
	case idle:
		n.version++
		n.sql = sqlWriter{step: flushing, version: n.version}
		next(n)
	case flushing:
		for i, view := range s.view {
			if s.phase == phaseBefore || m.sql.outlasts && view == phaseBefore && !s.lost[i] {
				return
			}
		}
		n.sql, n.acked = sqlWriter{step: stopped}, max(s.acked, s.sql.version)
		next(n)
	}
}

func sqlSpaces(t *testing.T) map[string]func() *model {
	space := func(down bool, change func(m *model)) func() *model {
		return func() *model {
			m := newModel(t, down)
			m.sql = &sqlRules{lateView: true, waitsFrozen: true, everyRow: true, commitFirst: true, outlasts: true}
			m.readers, m.inTurn, m.firstBy, m.restBy = 2, true, []uint8{1}, []uint8{1}
			change(m)
			return m
		}
	}
	bothSides := func(m *model) { m.loseTouch, m.firstBy = true, []uint8{0, 1} }
	return map[string]func() *model{
		"carried":      space(false, func(m *model) { m.carrier, m.losses = true, 1 }),
		"loses touch":  space(false, bothSides),
		"beside a SET": space(false, func(m *model) { m.writers, m.writeBy, m.readers = 1, []uint8{0}, 1 }),
		"down":         space(true, func(m *model) { bothSides(m); m.losses = 1 }),
		// No poison hides the old entry, so reads may go back until the acknowledgement, as after a loss.
		"flush": space(true, func(m *model) { bothSides(m); m.losses, m.sql.flushes = 1, true }),
	}
}

func TestSearchOfASQLCommit(t *testing.T) {
	rig.Slow(t)
	for name, space := range sqlSpaces(t) {
		t.Run(name, func(t *testing.T) {
			rig.SoakIf(t, name == "beside a SET")
			t.Parallel()
			found, states := space().search()
			if found != "" {
				t.Error(found)
			}
			t.Logf("%d states", states)
		})
	}
}

func TestSearchNeedsEachStepOfASQLCommit(t *testing.T) {
	rig.Slow(t)
	for name, off := range map[string]struct {
		where string
		rule  func(m *model) *bool
	}{
		"lock":                   {"carried", func(m *model) *bool { return &m.fence }},
		"view after the lock":    {"carried", func(m *model) *bool { return &m.sql.lateView }},
		"wait while frozen":      {"down", func(m *model) *bool { return &m.sql.waitsFrozen }},
		"poison":                 {"loses touch", func(m *model) *bool { return &m.poison }},
		"clean":                  {"carried", func(m *model) *bool { return &m.rules.clean }},
		"former owner first":     {"carried", func(m *model) *bool { return &m.order }},
		"every row":              {"carried", func(m *model) *bool { return &m.sql.everyRow }},
		"guard":                  {"carried", func(m *model) *bool { return &m.guard }},
		"flush after the commit": {"flush", func(m *model) *bool { return &m.sql.commitFirst }},
		"outlast the old view":   {"flush", func(m *model) *bool { return &m.sql.outlasts }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sqlSpaces(t)[off.where]()
			*off.rule(m) = false
			found, states := m.search()
			if found == "" {
				t.Error("no stale read was found")
			}
			t.Logf("after %d states: %s", states, found)
		})
	}
}
