package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/shard"
)

// settleInTime is settle; what takes too long is undone.
func (p *part) settleInTime(ctx context.Context) error {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	err := p.within(ctx, p.settle)
	switch why, later := errors.AsType[*putOff](err); {
	case err == nil:
		p.settled, p.rowsKnown = true, true
	case later:
		p.undone = why
		fallthrough
	case code(err) == "57014":
		p.frozen = time.Now().Add(-p.cfg.Block) // late, whatever the clocks say
		return nil
	}
	return err
}

// settle applies the last changes after the freeze, when no more can come, and compares what was not found equal before
// or has changed since. The changes are not struck: after a thaw they are applied again.
func (p *part) settle(ctx context.Context) error {
	var last noted
	if err := p.checkStamps(ctx, &last); err != nil {
		return err
	}
	if p.remember(last.keys); len(last.seqs) == maxTouched || !p.compared {
		return &putOff{fmt.Sprintf("%d changes were noted just before the freeze: lessen the writes on shard %s",
			maxTouched, p.spec.From)}
	}
	if len(p.touched)+len(p.doubtful) == 0 {
		return nil
	}
	var t transfer
	t.read.add(`set local statement_timeout = ` + milliseconds(p.limit()))
	setUp := t.write.begin(p.limit())
	if _, err := t.write.change(p.to, shard.MoveSettle); err != nil {
		return err
	}
	t.replace(p, last)
	t.compareChanged(p)
	t.write.add(`commit`)
	if err := p.from.send(ctx, p.limit(), &t.read); err != nil {
		return err
	}
	setUp.sql = setUpSQL(p.limit()) // less time is left
	if err := p.to.send(ctx, p.limit(), &t.write); err != nil {
		return err
	}
	p.count(func(g *gauge) { g.changes += int64(len(last.seqs)) })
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

// replace does what part.apply does.
func (x *transfer) replace(p *part, changed noted) {
	for at, keys := range changed.keys {
		t := &p.tables[at]
		if t.muted() {
			x.write.add(mute)
		}
		x.write.add(`delete from ` + t.Name + ` where ` + p.rowsOf(t, keys))
	}
	for at, keys := range changed.keys {
		t := &p.tables[at]
		rows := x.read.add(`copy (select ` + t.columns() + ` from ` + t.Name + ` where ` + p.rowsOf(t, keys) + `) to stdout`)
		x.write.add(`copy ` + t.Name + ` (` + t.columns() + `) from stdin`).input = rows
	}
}

func (x *transfer) compareChanged(p *part) {
	for at := range p.tables {
		t := &p.tables[at]
		keys := map[string]struct{}{}
		for row := range p.touched {
			if row.table == at {
				keys[row.key] = struct{}{}
			}
		}
		if len(keys) > 0 {
			where := p.rowsOf(t, keys)
			x.compare(t, where, fmt.Sprintf("of %d changed ones", len(keys)))
			x.searchPairs(p.described[0], t, where)
		}
		for _, where := range together(p.doubtful, at) {
			x.compare(t, where, "of vnodes that were not found equal while they could change")
		}
	}
}

func (x *transfer) compare(t *table, where, which string) {
	sql := fmt.Sprintf(`select %s from %s where %s`, t.checksum(), t.Name, where)
	sent, got := x.read.add(sql), x.write.add(sql)
	x.checks = append(x.checks, func() error {
		if !slices.Equal(sent.rows[0], got.rows[0]) {
			return &differError{t.Name, which}
		}
		return nil
	})
}

// searchPairs does what part.checkLinksOf does.
func (x *transfer) searchPairs(tables []table, t *table, where string) {
	for _, s := range t.searches(tables) {
		for _, s := range s.among(t, where) {
			found := x.read.add(s.sql())
			x.checks = append(x.checks, func() error { return pairsOf(s.Name, found.rows) })
		}
	}
}
