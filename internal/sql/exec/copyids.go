package exec

import (
	"slices"
	"strconv"

	"ringside/internal/ids"
	"ringside/internal/sql/plan/copying"
	"ringside/internal/sql/sqlerr"
)

// drawIDs fills l.ids for the batch. If only the client's session on the home shard can draw them, its COPY is ended
// for that, and begun again.
func (l *loader) drawIDs() error {
	if len(l.plan.Drawn) == 0 || len(l.rows) == 0 {
		return nil
	}
	err, home := l.draw(), l.byShard[l.x.home.Shard()]
	if sqlerr.StateOf(err) != sqlerr.NotSupported || home == nil {
		return err
	}
	l.pauses = true
	if err := l.end([]*target{home}); err != nil {
		return err
	}
	if err := l.draw(); err != nil {
		return err
	}
	return l.start([]*target{home})
}

func (l *loader) draw() error {
	columns := len(l.plan.Drawn)
	l.ids = slices.Grow(l.ids[:0], columns*len(l.rows))[:columns*len(l.rows)]
	for i, c := range l.plan.Drawn {
		r := ids.Request{Sequence: c.Sequence, Count: len(l.rows), ShardKey: c.Name == l.table.Column}
		drawn, err := l.x.Sequences.Next(r)
		if err != nil {
			return err
		}
		l.x.uniques().Filled(c.Name, c.Sequence, drawn)
		for row, id := range drawn {
			l.ids[row*columns+i] = id
		}
	}
	return nil
}

// keyOf returns the value of a row's shard column, which is valid until the next call; nil if it has none.
func (l *loader) keyOf(row *copying.Row, drawn []int64) (value []byte, binary bool) {
	if !l.plan.KeyDrawn {
		return l.splitter.Field(row, l.plan.Key), l.plan.Format.Binary
	}
	l.scratch = strconv.AppendInt(l.scratch[:0], drawn[l.plan.Key.Index], 10)
	return l.scratch, false
}
