//go:build !race

package shard

// A client of the SQL endpoint takes its steps in another order than the other writers and readers. Its check takes no
// lock and comes before its snapshot. It changes the row, and locks it, before the guard is asked at its commit. With
// such a client the explorer moves the vnode back after it has moved.

// sqlRules are what the endpoint adds to moveRules. All of them hold in ringside.
type sqlRules struct {
	check    bool // the shard is asked before the statement
	recheck  bool // and again after a statement that took so long that rows may have been deleted
	since    bool // and then also whether rows have left and come back
	guard    bool // the commit is refused by a shard that does not own the row
	deferred bool // the guard takes its lock at the commit, not at the change
	noteLate bool // the change is noted if capture is on at the commit
	rowLock  bool // the mover waits for the lock of a row that it replaces or deletes
}

func allSQLRules() sqlRules { return sqlRules{true, true, true, true, true, true, true} }

// sqlRole is what the client does.
type sqlRole uint8

const (
	noSQL     sqlRole = iota
	sqlReads          // one query
	sqlWrites         // one UPDATE, and COMMIT
	sqlIdles          // one UPDATE, and no COMMIT ever
)

const (
	sqlBegins uint8 = iota
	sqlChecked
	sqlRan      // it has read the row; a writer has changed and locked it, if it was there
	sqlAnswered // a writer's transaction is open
	sqlGuarded  // it holds the lock of writers
	sqlDone
)

type sqlClient struct {
	pc       uint8
	to       bool
	floor    int8 // what was acknowledged when it began
	value    int8 // what it has read
	locks    bool // the row
	inside   bool
	capture  bool
	slow     bool // the grace period of a move has passed since its check
	returned bool // and the vnode has come back since
}

func (w *moveWorld) state(to bool) MoveState {
	if to {
		return w.toState()
	}
	return w.fromState()
}

func (w *moveWorld) row(to bool) *int8 {
	if to {
		return &w.copy
	}
	return &w.source
}

func (w *moveWorld) serves(to bool) bool {
	return w.state(to) == MoveOwned || w.state(to) == MoveFrozen
}

func (w *moveWorld) locked(to bool) bool { return w.client.locks && w.client.to == to }

// moverWaits reports whether the mover cannot change the row on a shard now.
func (e *moveExplorer) moverWaits(w *moveWorld, to bool) bool { return e.rowLock && w.locked(to) }

// notice tells a statement under way of a step of the move.
func (c *sqlClient) notice(step MoveStep) {
	if c.pc == sqlChecked || c.pc == sqlRan {
		c.slow = c.slow || step == MoveClean && !c.to
		c.returned = c.returned || step == MoveCommit && c.to && c.slow
	}
}

func (e *moveExplorer) sqlClient(w moveWorld) {
	c := &w.client
	switch c.pc {
	case sqlBegins:
		for _, to := range []bool{false, true} {
			if w.serves(to) || !e.check {
				*c = sqlClient{pc: sqlChecked, to: to, floor: w.acked}
				e.add(w, "the client passes the check")
			}
		}
	case sqlChecked:
		c.pc, c.value = sqlRan, *w.row(c.to)
		c.locks = e.role != sqlReads && c.value != nothing
		c.capture = c.locks && !e.noteLate && !c.to && w.from.Capture
		c.inside = c.locks && !e.deferred
		e.add(w, "the client's statement runs")
	case sqlRan:
		switch {
		case c.slow && (e.recheck && !w.serves(c.to) || e.since && c.returned):
			*c = sqlClient{}
		case c.locks:
			*c = sqlClient{pc: sqlAnswered, to: c.to, value: c.value, locks: true, inside: c.inside, capture: c.capture}
		case c.value < c.floor: // a writer too, which is told "UPDATE 0"
			e.wrong = "stale read"
		default:
			*c = sqlClient{pc: sqlDone}
		}
		e.add(w, "the client's statement is answered or refused")
	case sqlAnswered:
		switch {
		case e.role == sqlIdles:
			return
		case e.guard && w.state(c.to) != MoveOwned:
			*c = sqlClient{}
		default:
			c.pc, c.inside = sqlGuarded, true
			c.capture = (c.capture || e.noteLate) && !c.to && w.from.Capture
		}
		e.add(w, "the client's guard fires")
	case sqlGuarded:
		if c.value < w.acked {
			e.wrong = "lost write" // another writer's is overwritten
		}
		*w.row(c.to), w.acked = c.value+1, c.value+1
		if c.capture {
			w.noted++
		}
		*c = sqlClient{pc: sqlDone}
		e.add(w, "the client commits")
	}
}

// moveBack begins the opposite move once the first one is done: the shards change their roles.
func (e *moveExplorer) moveBack(w moveWorld) {
	if w.back || !w.forgot {
		return
	}
	next := moveWorld{
		source: w.copy, copy: w.source, noted: w.noted, acked: w.acked,
		writers: w.writers, readers: w.readers, client: w.client, back: true,
	}
	next.drivers[0].pc, next.drivers[1].pc = driverLooks, driverEnded
	for i, x := range next.writers {
		next.writers[i].to = x.pc == 1 && !x.to
	}
	next.client.to = w.client.pc != sqlBegins && w.client.pc != sqlDone && !w.client.to
	e.add(next, "the move back begins")
}

// heldUp says what is wrong with a world in which nothing can happen before the idle client ends its transaction.
func (w *moveWorld) heldUp() string {
	if w.from.State == MoveMoved && w.locked(false) {
		return "" // only the clean-up waits
	}
	if w.rest() != "" {
		return "held up"
	}
	return ""
}
