package mover

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

const (
	// changesAtOnce is how many notes of changes are applied together.
	changesAtOnce = 2000
	// maxTouched is how many changed rows are remembered to be compared in the block of writes. With more, all rows are compared again.
	maxTouched = 20_000
)

// touch names a row that was changed.
type touch struct {
	table int    // index in the part's tables
	key   string // JSON array
}

// noted is what was read of the source's log.
type noted struct {
	seqs []int64
	keys map[int]map[string]struct{} // by table
}

// changesSQL reads the oldest notes of a part.
const changesSQL = `select c.seq, c.tbl::oid::bigint, c.key::text from ringside.change c where c.part = $1
order by c.seq limit $2`

func readChanges(ctx context.Context, from *side, tables []table, limit int) (noted, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	rows, err := from.conn.Query(ctx, changesSQL, from.part, limit)
	if err != nil {
		return noted{}, from.blame(err)
	}
	return scanChanges(rows, from, tables)
}

// scanChanges fails with errTables if there are notes of a table that is not known.
func scanChanges(rows pgx.Rows, from *side, tables []table) (n noted, err error) {
	n.keys = map[int]map[string]struct{}{}
	var seq, oid int64
	var key string
	_, err = pgx.ForEachRow(rows, []any{&seq, &oid, &key}, func() error {
		at := -1
		for i := range tables {
			if tables[i].OID == oid {
				at = i
			}
		}
		if at < 0 {
			return fmt.Errorf("%w: shard %s has a change of a table that was not copied, or had no primary key just then: start the move again",
				errTables, from.shard)
		}
		if n.keys[at] == nil {
			n.keys[at] = map[string]struct{}{}
		}
		n.keys[at][key] = struct{}{}
		n.seqs = append(n.seqs, seq)
		return nil
	})
	return n, err
}

// keyList writes keys as one JSON array.
func keyList(keys map[string]struct{}) string {
	list := slices.Collect(maps.Keys(keys))
	return "[" + strings.Join(list, ",") + "]"
}

// applyChanges applies the oldest notes, at most limit, and strikes them (I2, I3). It returns how many there were.
func (c *copier) applyChanges(ctx context.Context, limit int, step shard.MoveStep) (int, error) {
	n, err := readChanges(ctx, c.from, c.rows.tables, limit)
	if err != nil || len(n.seqs) == 0 {
		return 0, err
	}
	if err := c.apply(ctx, n, step); err != nil {
		return 0, err
	}
	err = c.from.transaction(ctx, c.block.limit(), func(ctx context.Context, tx pgx.Tx) error {
		if err := c.from.leave(ctx, tx, shard.MoveWait); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `delete from ringside.change where part = $1 and seq = any($2)`, c.from.part, n.seqs)
		return err
	})
	return len(n.seqs), err
}

// apply brings the rows that were noted to the destination, as they are now.
func (c *copier) apply(ctx context.Context, n noted, step shard.MoveStep) error {
	c.changed(n.keys)
	err := c.to.transaction(ctx, c.block.limit(), func(ctx context.Context, tx pgx.Tx) error {
		if err := c.to.leave(ctx, tx, step); err != nil {
			return err
		}
		// What is deleted goes first, of all tables: a value that must be unique may have gone from one row to another.
		for at, keys := range n.keys {
			t := &c.rows.tables[at]
			if t.muted() {
				if _, err := tx.Exec(ctx, mute); err != nil {
					return err
				}
			}
			if _, err := tx.Exec(ctx, `delete from `+t.Name+` where `+c.rows.rowsOf(t, keys)); err != nil {
				return err
			}
		}
		for at, keys := range n.keys {
			t := &c.rows.tables[at]
			if _, _, err := t.rowsWhere(c.rows.rowsOf(t, keys)).copy(ctx, c.from.conn, tx.Conn(), t.Name); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		c.count(func(g *gauge) { g.changes += int64(len(n.seqs)) })
	}
	return err
}

// catchUp applies notes until little is left, or it has gone on for a while.
func (c *copier) catchUp(ctx context.Context) error {
	limit := changesAtOnce
	for range 20 {
		n, err := c.applyChanges(ctx, limit, shard.MoveCatchUp)
		switch {
		case collides(err) && limit < 1<<20:
			limit *= 16 // a value that must be unique has wandered on; its next owner is further down
			continue
		case err != nil:
			return err
		case n < changesAtOnce/4:
			return nil
		}
		if err := c.throttle.breathe(ctx); err != nil {
			return err
		}
	}
	c.holdUp(fmt.Sprintf("the rows change on shard %s about as fast as the changes are applied: "+
		"lessen the writes, or %s and move fewer vnodes at a time", c.spec.From, c.cancelling()))
	return nil
}
