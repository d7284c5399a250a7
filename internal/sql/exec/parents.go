package exec

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

// This file locks rows of reference tables in all copies, since a new child locks only the copy of its own shard.
//
// The copies stand for one row, so a statement must not hold some while it waits for another:
//
//  1. A inserts a child on s2.
//  2. B locks the parent on s1, and waits for A on s2.
//  3. A inserts a child on s1, and waits for B. On one server B would hold nothing, and A would go on.
//
// So the statement is undone if a copy is locked. It waits for that copy alone, and then starts over.

// parentLocker runs a plan that has Parents. The stagedRun's parts have the keys that the query must skip.
type parentLocker struct {
	*stagedRun
	keys []partColumns // of each parent

	// These are of the present attempt.
	saved  *savepoint
	answer []wire.Message
	locked []*columnArrays // the keys of each parent
}

// copyTry is a query that locks a parent's rows in one copy, and gives the keys of those that others have locked.
type copyTry struct {
	*Cursor
	session Session
	parent  int
}

func (r *stagedRun) lockParents() error {
	l := &parentLocker{stagedRun: r}
	if err := l.describeKeys(); err != nil {
		return err
	}
	for held := r.holds; ; r.holds = held {
		if err := l.lockOriginals(); err != nil {
			return err
		}
		blocked, err := l.lockCopies()
		if err != nil {
			return err
		}
		if len(blocked) == 0 {
			break
		}
		if err := l.yield(blocked[0]); err != nil {
			return err
		}
	}
	l.saved.releaseLater()
	r.finish("SELECT 0") // portionTag has the number
	return r.emitAll(l.answer)
}

func keysSQL(p scatter.Parent) string {
	return "select " + strings.Join(p.Key, ", ") + " from " + p.Table
}

func (l *parentLocker) describeKeys() (err error) {
	queries := each.Map(l.plan.Parents, keysSQL)
	l.stores = true // the keys must travel exactly
	if l.keys, err = l.describe(queries, wire.Arguments{}); err != nil {
		return err
	}
	for i, key := range l.keys {
		l.parts[i] = key.travel.newArrays()
	}
	return nil
}

// lockOriginals runs the query on the home shard.
func (l *parentLocker) lockOriginals() error {
	home, err := l.Sessions.Enlist(l.effects, l.home.Shard())
	if err != nil {
		return err
	}
	l.saved, l.locked = save(home), nil
	formats := slices.Clone(l.formats)
	for _, key := range l.keys {
		formats = append(formats, key.travel.formats...)
		l.locked = append(l.locked, key.travel.newArrays())
	}
	sql, a := l.filled(l.plan.Stages[0].SQL...)
	c, err := l.submit(l.home, request(l.commented(sql[0]), a, formats))
	if err != nil {
		return err
	}
	l.answer, err = l.allRows(func() (wire.Message, error) { return l.next(c) })
	for i, row := range l.answer {
		values := row.Values(nil)
		l.answer[i] = wire.AppendRow(nil, values[:len(l.columns)])
		values = values[len(l.columns):]
		for _, keys := range l.locked {
			keys.add(values[:len(keys.values)])
			values = values[len(keys.values):]
		}
	}
	return err
}

// lockedSQL returns a query for the keys of a parent's rows that are locked on the home shard.
func (l *parentLocker) lockedSQL(parent int) (sql string, a wire.Arguments) {
	p, keys := l.plan.Parents[parent], l.locked[parent].addTo(&a)
	return fmt.Sprintf("%s where (%s) in (select %s)", keysSQL(p), strings.Join(p.Key, ", "), keys), a
}

// lockCopies waits for no row, and returns the tries that have met a locked one.
func (l *parentLocker) lockCopies() ([]copyTry, error) {
	if len(l.answer) == 0 {
		return nil, nil
	}
	l.Sessions.GotLocks() // a new row may still be prepared in the copies
	copies, err := l.Sessions.Enlist(bind.Locks, l.otherOwners()...)
	if err != nil {
		return nil, err
	}
	l.saved.extend(copies)
	var tries []copyTry
	for parent, key := range l.keys {
		sql, a := l.lockedSQL(parent)
		r := request(sql+" except select * from ("+sql+" for update skip locked) locked", a, key.travel.formats)
		for _, session := range copies {
			c, err := l.open(session, r)
			if err != nil {
				return nil, err
			}
			tries = append(tries, copyTry{c, session, parent})
		}
	}
	err = l.Sessions.Settle(copies...)
	return slices.DeleteFunc(tries, func(t copyTry) bool { return t.buffered() == 0 }), err
}

// yield undoes the attempt, and then skips the rows that have blocked a try, or waits for them.
func (l *parentLocker) yield(blocked copyTry) error {
	defer l.Close()
	if err := l.Sessions.SettleAll(); err != nil {
		return err
	}
	if err := l.saved.rollBack(l.Sessions); err != nil {
		return err
	}
	p := l.plan.Parents[blocked.parent]
	if p.Skips {
		for row := range blocked.unread {
			l.parts[blocked.parent].add(row.Values(nil))
		}
		return nil
	}
	// To hold one row while it waits for the next would impose an order that the client has not chosen.
	first := l.keys[blocked.parent].travel.newArrays()
	first.add(blocked.pop().Values(nil))
	l.locked[blocked.parent] = first
	sql, a := l.lockedSQL(blocked.parent)
	sql += " for update"
	if p.NoWait {
		sql += " nowait"
	}
	waiting := save([]Session{blocked.session})
	if _, err := l.open(blocked.session, request(sql, a, nil)); err != nil {
		return err
	}
	// Waiters that held the row for a round trip each could keep all tries failing.
	blocked.session.Post(rollbackStatement, wire.NoArguments)
	waiting.release()
	return l.Sessions.Settle(blocked.session)
}
