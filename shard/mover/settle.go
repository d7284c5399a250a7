package mover

import (
	"context"
	"fmt"
	"slices"

	"ringside/shard"
)

// settle applies the last changes after the freeze, when no more can come, and compares what was not found equal before
// or has changed since. The changes are not struck: after a thaw they are applied again.
func (c *comparer) settle(ctx context.Context) error {
	var last noted
	if err := c.checkStamps(ctx, &last); err != nil {
		return err
	}
	if c.remember(last.keys); len(last.seqs) == maxTouched || !c.compared {
		return &putOff{fmt.Sprintf("%d changes were noted just before the freeze: lessen the writes on shard %s",
			maxTouched, c.spec.From)}
	}
	if len(c.touched)+len(c.doubtful) == 0 {
		return nil
	}
	var t transfer
	t.read.add(`set local statement_timeout = ` + milliseconds(c.block.limit()))
	setUp := t.write.begin(c.block.limit())
	if _, err := t.write.change(c.to, shard.MoveSettle); err != nil {
		return err
	}
	t.replace(c.rows, last)
	t.compareChanged(c)
	t.write.add(`commit`)
	if err := c.from.send(ctx, c.block.limit(), &t.read); err != nil {
		return err
	}
	setUp.sql = setUpSQL(c.block.limit()) // less time is left
	if err := c.to.send(ctx, c.block.limit(), &t.write); err != nil {
		return err
	}
	c.count(func(g *gauge) { g.changes += int64(len(last.seqs)) })
	for _, check := range t.checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// transfer is one batch for the source and then one for the destination, however many tables have changed.
type transfer struct {
	read, write batch
	checks      []func() error // of their results
}

// replace does what copier.apply does.
func (x *transfer) replace(rows *selection, changed noted) {
	for at, keys := range changed.keys {
		t := &rows.tables[at]
		if t.muted() {
			x.write.add(mute)
		}
		x.write.add(`delete from ` + t.Name + ` where ` + rows.rowsOf(t, keys))
	}
	for at, keys := range changed.keys {
		t := &rows.tables[at]
		set := t.rowsWhere(rows.rowsOf(t, keys))
		x.write.add(set.copyIn(t.Name)).input = x.read.add(set.copyOut())
	}
}

func (x *transfer) compareChanged(c *comparer) {
	for at := range c.rows.tables {
		t := &c.rows.tables[at]
		keys := map[string]struct{}{}
		for row := range c.touched {
			if row.table == at {
				keys[row.key] = struct{}{}
			}
		}
		if len(keys) > 0 {
			where := c.rows.rowsOf(t, keys)
			x.compare(t, where, fmt.Sprintf("of %d changed ones", len(keys)))
			x.searchPairs(c.rows.described[0], t, where)
		}
		for _, where := range together(c.doubtful, at) {
			x.compare(t, where, "of vnodes that were not found equal while they could change")
		}
	}
}

func (x *transfer) compare(t *table, where, which string) {
	set := t.rowsWhere(where)
	sql := set.selecting(set.aggregates())
	sent, got := x.read.add(sql), x.write.add(sql)
	x.checks = append(x.checks, func() error {
		if !slices.Equal(sent.rows[0], got.rows[0]) {
			return &differError{t.Name, which}
		}
		return nil
	})
}

// searchPairs does what selection.checkLinksOf does.
func (x *transfer) searchPairs(tables []table, t *table, where string) {
	for _, s := range t.searches(tables) {
		for _, s := range s.among(t, where) {
			found := x.read.add(s.sql())
			x.checks = append(x.checks, func() error { return pairsOf(s.Name, found.rows) })
		}
	}
}
