//go:build !race

package shard

import (
	"slices"
	"testing"

	"ringside/internal/rig"
)

// Promise P4, and P3 as far as the shards answer: in no order of steps is anything lost, are there two owners, is an old row read, or is anything left behind.
func TestSearchOfAMove(t *testing.T) {
	rig.Soak(t)
	e := moveExplorer{moveRules: allMoveRules(), faulty: true}
	if wrong, way := e.explore(); wrong != "" {
		t.Errorf("%s after\n\t%s", wrong, way)
	}
	if len(e.nodes) < 100_000 {
		t.Errorf("only %d states were looked at", len(e.nodes))
	}
	t.Logf("%d states", len(e.nodes))
}

// Each rule is needed: without it the search finds what goes wrong. Those about changes that are missed are looked at without the comparison, which would
// find that something is missing and call the move off.
func TestSearchNeedsEachRuleOfAMove(t *testing.T) {
	rig.Soak(t)
	for _, c := range []struct {
		name, want string
		off        func(r *moveRules)
		faulty     bool
	}{
		{"the fence", "lost write", func(r *moveRules) { r.fence = false }, false},
		{"the barrier before capture", "lost write", func(r *moveRules) { r.barrier, r.compare = false, false }, false},
		{"the barrier after it", "left behind", func(r *moveRules) { r.leave = false }, false},
		{"noting changes", "lost write", func(r *moveRules) { r.log, r.compare = false, false }, false},
		{"waiting for those inside", "lost write", func(r *moveRules) { r.freeze = false }, false},
		{"applying all that was noted", "lost write", func(r *moveRules) { r.drain, r.compare = false, false }, false},
		{"the token", "two owners", func(r *moveRules) { r.token = false }, false},
		{"closing", "stale read", func(r *moveRules) { r.close = false }, false},
		{"undoing a cut-over that was begun by another driver", "lost write", func(r *moveRules) { r.ignore, r.compare = false, false }, false},
		{"deleting what was copied in vain", "left behind", func(r *moveRules) { r.wipe = false }, false},
		{"deleting what was moved", "left behind", func(r *moveRules) { r.clean = false }, false},
		{"comparing", "lost write", func(r *moveRules) { r.compare = false }, true},
	} {
		e := moveExplorer{moveRules: allMoveRules(), faulty: c.faulty}
		c.off(&e.moveRules)
		switch wrong, _ := e.explore(); {
		case wrong == "":
			t.Errorf("without %s nothing is found in %d states", c.name, len(e.nodes))
		case wrong != c.want:
			t.Errorf("without %s: %s, want %s", c.name, wrong, c.want)
		}
	}
}

// Promise P4 for clients of the SQL endpoint, over a move there and back: none reads an old row or misses one, none
// loses a write, and one that idles in its transaction holds up only the deletion of its row.
func TestSearchOfAMoveWithSQLClients(t *testing.T) {
	rig.Slow(t)
	for _, role := range []sqlRole{sqlReads, sqlWrites, sqlIdles} {
		e := moveExplorer{moveRules: allMoveRules(), sqlRules: allSQLRules(), role: role, oneDriver: role != sqlWrites}
		e.compare = false // it would hide a change that is missed
		if wrong, way := e.explore(); wrong != "" {
			t.Errorf("role %d: %s after\n\t%s", role, wrong, way)
		}
		if !slices.ContainsFunc(e.nodes, func(w moveWorld) bool { return w.client.returned }) {
			t.Errorf("role %d: no statement has lasted for a move there and back", role)
		}
		t.Logf("role %d: %d states", role, len(e.nodes))
	}
}

func TestSearchNeedsEachRuleOfSQLClients(t *testing.T) {
	rig.Slow(t)
	for _, c := range []struct {
		name, want string
		role       sqlRole
		off        func(r *sqlRules)
	}{
		{"the check of a query", "stale read", sqlReads, func(r *sqlRules) { r.check = false }},
		{"the check of an UPDATE", "stale read", sqlWrites, func(r *sqlRules) { r.check = false }},
		{"the second check", "stale read", sqlReads, func(r *sqlRules) { r.recheck = false }},
		{"asking whether rows have come back", "stale read", sqlReads, func(r *sqlRules) { r.since = false }},
		{"the guard at the commit", "lost write", sqlWrites, func(r *sqlRules) { r.guard = false }},
		{"noting at the commit", "lost write", sqlWrites, func(r *sqlRules) { r.noteLate = false }},
		{"the clean-up's wait for the row", "lost write", sqlWrites, func(r *sqlRules) { r.rowLock = false }},
		{"deferring the guard", "held up", sqlIdles, func(r *sqlRules) { r.deferred = false }},
	} {
		e := moveExplorer{moveRules: allMoveRules(), sqlRules: allSQLRules(), role: c.role, oneDriver: true}
		e.compare = false
		c.off(&e.sqlRules)
		if wrong, _ := e.explore(); wrong != c.want {
			t.Errorf("without %s: %q in %d states, want %s", c.name, wrong, len(e.nodes), c.want)
		}
	}
}
