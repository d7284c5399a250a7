package exec

import (
	"math"
	"slices"
	"strconv"

	"ringside/internal/each"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

// This file fetches a query that locks rows. A server locks a row when it is fetched, so the shards are asked for just
// those rows that one server would reach next. scatter.Locking describes the parts.

var expectRowsStatement = wire.Own(
	"select pg_catalog.set_config('" + scatter.ExpectedRows + "', $1::pg_catalog.text, true)")

// total returns how many rows are locked at most: OFFSET locks those that it skips.
func (b bounds) total() int64 { return min(b.rows, math.MaxInt64-b.offset) + b.offset }

// portion returns how many of so many rows one server would lock before it answers the present Execute.
func (s *scattered) portion(left int64) int64 {
	if asked := s.Execution.limit; s.fetch > 0 && asked > 0 {
		return min(left, int64(asked-s.sent))
	}
	return left
}

// lockInTurn returns the rows of one shard after the other. Two such queries therefore do not deadlock.
func (s *scattered) lockInTurn() func() (wire.Message, error) {
	left, rest := s.limit.total(), s.parts
	return func() (wire.Message, error) {
		for ; len(rest) > 0; rest = rest[1:] {
			if rest[0].fetch = 0; s.portion(left) <= math.MaxInt32 {
				rest[0].fetch = int(s.portion(left))
			}
			if row, err := s.next(rest[0]); row != nil || err != nil {
				left--
				return row, err
			}
		}
		return nil, nil
	}
}

// expectRows has a shard plan a request for the statement's LIMIT, which the request itself cannot have.
func (s *scattered) expectRows(session Session, r *Request) {
	rows, then := s.limit.total(), r.Bound
	if rows > math.MaxInt32 {
		return
	}
	session.Post(expectRowsStatement, wire.BinaryArguments(strconv.AppendInt(nil, rows+scatter.LockWindow, 10)))
	r.Bound = func() {
		if session.Post(expectRowsStatement, wire.BinaryArguments([]byte{})); then != nil {
			then()
		}
	}
}

// lockedColumns returns the number of the client's columns in a part with LockInOrder.
func (s *scattered) lockedColumns() int {
	return len(s.prepared.parts[0].columns) - len(s.prepared.Order) - 2
}

// orderedLocker tries the candidates of all shards in the order of their sort keys.
type orderedLocker struct {
	// The merger's cursors are the windows: for each shard, the rows that announce its next candidates.
	merger
	keys   *columnArrays // for merger.sort
	result merger        // cuts the client's columns out of a row
	left   int64         // rows that may still be locked
	begun  bool

	ahead   []int // the shards of the next candidates, as far as the windows tell
	fetched []int // the shards of the rows that have arrived
	values  [][]byte
}

// lockInOrder returns the columns and the rows of a part with LockInOrder.
func (s *scattered) lockInOrder() ([]wire.Column, func() (wire.Message, error)) {
	part, visible := s.prepared.parts[0], s.lockedColumns()
	l := &orderedLocker{
		merger: merger{scattered: s, visible: visible + 2}, result: merger{scattered: s, visible: visible},
		keys: part.travel.with(wire.OIDInt4).newArrays(), left: s.limit.total(),
	}
	for range s.parts {
		l.sorted = append(l.sorted, &Cursor{})
	}
	return part.columns[:visible], l.row
}

func (l *orderedLocker) row() (wire.Message, error) {
	for {
		for len(l.fetched) > 0 {
			shard := l.fetched[0]
			l.fetched = l.fetched[1:]
			l.sorted[shard].pop()
			if row := l.parts[shard].pop(); l.take(shard, row) {
				l.left--
				l.foundOn = l.parts[shard].shard
				return l.result.withoutKeys(row), nil
			}
		}
		if err := l.fetchNext(); err != nil || len(l.fetched) == 0 {
			return nil, err
		}
	}
}

// take adds the candidate that a row announces to its shard's window, and reports whether the row has a locked one.
func (l *orderedLocker) take(shard int, row wire.Message) (locked bool) {
	l.values = row.Values(l.values[:0])
	flags := l.values[l.result.visible:]
	if wire.IsTrue(flags[1]) {
		l.sorted[shard].Take(row)
	}
	return wire.IsTrue(flags[0])
}

// fetchNext tries as many candidates as one server would try whatever comes of them. Those of several shards are tried
// at once only if no lock is waited for, since otherwise their order decides about deadlocks.
func (l *orderedLocker) fetchNext() error {
	if err := l.orderCandidates(); err != nil {
		return err
	}
	n := int(min(int64(len(l.ahead)), l.portion(l.left)))
	if other := slices.IndexFunc(l.ahead[:n], func(shard int) bool { return shard != l.ahead[0] }); other >= 0 &&
		!l.prepared.NeverWaits {
		n = other
	}
	l.fetched, l.ahead = l.ahead[:n], l.ahead[n:]
	for shard, c := range l.parts {
		c.fetch = each.Count(l.fetched, func(of int) bool { return of == shard })
		if c.fetch > 0 {
			c.execute()
		}
	}
	if err := l.Sessions.Settle(l.sessions...); err != nil {
		return err
	}
	return l.Task.Interrupted()
}

// orderCandidates fills l.ahead if it is empty. That order is final until a window runs out whose shard may have more.
func (l *orderedLocker) orderCandidates() error {
	if len(l.ahead) > 0 {
		return nil
	}
	if !l.begun {
		if err := l.Sessions.Settle(l.sessions...); err != nil {
			return err
		}
		for shard, c := range l.parts {
			for row := c.pop(); row != nil; row = c.pop() {
				l.take(shard, row)
			}
		}
		l.begun = true
	}
	if l.turns = l.turns[:0]; l.prepared.order != nil {
		l.sortWindows()
	} else if err := l.sort(l.keys); err != nil {
		return err
	}
	l.ahead = l.turns
	seen := make([]int, len(l.sorted))
	for i, shard := range l.turns {
		if seen[shard]++; seen[shard] == scatter.LockWindow {
			l.ahead = l.turns[:i+1]
			break
		}
	}
	return nil
}

// sortWindows is merger.sort for keys that the sidecar can compare.
func (l *orderedLocker) sortWindows() {
	type candidate struct {
		shard int
		keys  [][]byte
	}
	var all []candidate
	for shard, window := range l.sorted {
		for row := range window.unread {
			all = append(all, candidate{shard, l.keysOf(nil, row)})
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return l.prepared.order.compare(a.keys, b.keys) })
	for _, c := range all {
		l.turns = append(l.turns, c.shard)
	}
}
