package pgwire

import (
	"slices"
	"strconv"

	"ringside/internal/ids"
	"ringside/internal/sqlcopy"
)

// drawsInSession reports whether ids come from the home shard's session, which is running a COPY.
func (l *loader) drawsInSession() bool {
	return len(l.plan.Drawn) > 0 && l.byShard[l.x.home.shard] != nil && l.w.drawsInSession()
}

// drawIDs fills l.ids for the batch.
func (l *loader) drawIDs() error {
	columns := len(l.plan.Drawn)
	if columns == 0 || len(l.rows) == 0 {
		return nil
	}
	var paused []*target
	if l.drawsInSession() {
		paused = append(paused, l.byShard[l.x.home.shard])
	}
	if err := l.end(paused); err != nil {
		return err
	}
	l.ids = slices.Grow(l.ids[:0], columns*len(l.rows))[:columns*len(l.rows)]
	for i, c := range l.plan.Drawn {
		drawn, err := l.w.nextIDs(ids.Request{Sequence: c.Sequence, Count: len(l.rows), ShardKey: c.Name == l.table.Column})
		if err != nil {
			return err
		}
		for row, id := range drawn {
			l.ids[row*columns+i] = id
		}
	}
	return l.start(paused)
}

// keyOf returns the value of a row's shard column, which is valid until the next call; nil if it has none.
func (l *loader) keyOf(row *sqlcopy.Row, drawn []int64) (value []byte, binary bool) {
	if !l.plan.KeyDrawn {
		return l.splitter.Field(row, l.plan.Key), l.plan.Format.Binary
	}
	l.scratch = strconv.AppendInt(l.scratch[:0], drawn[l.plan.Key.Index], 10)
	return l.scratch, false
}
