package mover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// differError says that rows differ which must not. Nothing was committed.
type differError struct{ table, where string }

func (e *differError) Error() string {
	return fmt.Sprintf("the rows of table %s differ between the shards (%s): the move was cancelled; "+
		"start it again once no migration, and no write with the triggers disabled, is under way", e.table, e.where)
}

// comparer proves that both shards have the same rows of a part (I5): all rows while writes go on, and in the freeze
// those that have changed since (settle.go). It also proves that no table was altered meanwhile (recheck.go).
type comparer struct {
	*job
	rows     *selection
	throttle *throttle
	copier   *copier

	compared bool               // all rows are equal, but for touched and doubtful
	touched  map[touch]struct{} // changed since the comparison began; nil: not remembered
	doubtful []page             // not found equal while they could change, in too many rows for touched
	deferred int                // how many rows deferDifferences has added to touched
	stamped  [2]stamps          // before all rows were compared
	session  int                // job.sessions when the comparer last started afresh
}

// reconnected reports whether a session was lost, so that what was compared no longer counts.
func (c *comparer) reconnected() bool { return c.sessions() != c.session }

// reset forgets what was compared.
func (c *comparer) reset() {
	c.session, c.compared, c.touched, c.doubtful = c.sessions(), false, nil, nil
}

// remember adds changed rows to those that are to be compared in the block of writes. Of too many none are remembered,
// and all rows are compared again.
func (c *comparer) remember(changed map[int]map[string]struct{}) {
	if c.touched == nil {
		return
	}
	for at, keys := range changed {
		for k := range keys {
			c.touched[touch{at, k}] = struct{}{}
		}
	}
	if len(c.touched) > maxTouched {
		c.touched, c.compared = nil, false
	}
}

// compareAll compares all rows, page by page, while writes go on. What differs may be a change that is on its way, so it is looked at again after that was
// applied; what still differs is remembered to be compared when nothing can change. From its beginning on, changed rows are remembered too (I5).
func (c *comparer) compareAll(ctx context.Context) error {
	if err := c.stampTables(ctx); err != nil {
		return err
	}
	c.touched, c.doubtful, c.deferred = nil, nil, 0
	if err := c.copier.catchUp(ctx); err != nil { // a page without pending changes is compared once
		return err
	}
	c.touched = map[touch]struct{}{}
	for pages := c.throttle.pager(cursor{}, c.rows.tables, &c.rows.scope, &c.rows.indexer, checking); ; {
		if err := c.throttle.breathe(ctx); err != nil || c.cancel.Load() {
			return err
		}
		if err := c.rows.keepIndexes(ctx); err != nil {
			return err
		}
		begun := time.Now()
		next, ok, err := pages.plan(ctx, c.from)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		start := time.Now()
		differ, err := c.differing(ctx, next)
		if err != nil {
			return err
		}
		pages.taken(next, time.Since(start), c.throttle.page())
		if err := c.rows.checkLinksOf(ctx, next.table, next.where); err != nil {
			return err
		}
		rows := differ.rows
		for round := 0; len(differ.vnodes) > 0 && round < 4; round++ {
			if err := c.copier.catchUp(ctx); err != nil {
				return err
			}
			if differ, err = c.differing(ctx, differ); err != nil {
				return err
			}
		}
		if len(differ.vnodes) > 0 {
			if err := c.deferDifferences(ctx, differ); err != nil {
				return err
			}
		}
		if err := c.throttle.afterPage(ctx, checking, rows, time.Since(begun)); err != nil {
			return err
		}
	}
	if err := c.copier.catchUp(ctx); err != nil {
		return err
	}
	c.compared = c.touched != nil // else too much has changed meanwhile to compare it while writes wait
	if !c.compared {
		c.setBack(fmt.Sprintf("more than %d rows changed on shard %s during the comparison, so it is repeated: "+
			"lessen the writes, or %s and move fewer vnodes at a time", maxTouched, c.spec.From, c.cancelling()))
	}
	return nil
}

// maxDeferred leaves room in touched for the rows that change. A table that really differs in more rows must still
// reach the freeze, which cancels the move.
const maxDeferred = maxTouched / 2

// deferDifferences leaves the rows in which a page differs to a later comparison. The pages of a tenant that writes
// without pause are never equal, and all their rows would not fit into any block of writes.
func (c *comparer) deferDifferences(ctx context.Context, of page) error {
	hashes, err := onBoth(ctx, c.job, func(ctx context.Context, s *side) (map[string]int64, error) {
		return of.table.rowsWhere(of.where).hashes(ctx, s.conn)
	})
	if err != nil {
		return err
	}
	keys := map[string]struct{}{}
	for side, own := range hashes {
		for key, hash := range own {
			if other, found := hashes[1-side][key]; !found || other != hash {
				keys[key] = struct{}{}
			}
		}
	}
	if c.deferred+len(keys) > maxDeferred {
		c.doubtful = append(c.doubtful, of)
		return nil
	}
	c.deferred += len(keys)
	c.remember(map[int]map[string]struct{}{of.at: keys})
	return nil
}

// differing returns what of a page differs: what it has of some of its vnodes.
func (c *comparer) differing(ctx context.Context, of page) (page, error) {
	if !of.table.Stored { // the vnodes of rows are computed only where something differs
		whole, err := c.sums(ctx, of, "0")
		if of.rows = whole[0][0].rows; err != nil || whole[0][0] == whole[1][0] {
			return of.only(nil), err
		}
	}
	sums, err := c.sums(ctx, of, of.table.vnode())
	if err != nil {
		return page{}, err
	}
	var vnodes []uint16
	of.rows = 0
	for _, v := range of.vnodes {
		if of.rows += sums[0][v].rows; sums[0][v] != sums[1][v] {
			vnodes = append(vnodes, v)
		}
	}
	return of.only(vnodes), nil
}

// sums returns the checksums of a page's rows on both shards, by the value of an expression.
func (c *comparer) sums(ctx context.Context, of page, by string) ([2]map[uint16]checksum, error) {
	return onBoth(ctx, c.job, func(ctx context.Context, s *side) (map[uint16]checksum, error) {
		return of.table.rowsWhere(of.where).checksumsBy(ctx, s.conn, by)
	})
}

// polish leaves little to be done while writers wait: tables are looked at, what has been noted is applied, and of the rows that have changed since all were compared those that are equal by now
// need not be compared again, unless they change once more.
func (c *comparer) polish(ctx context.Context) error {
	if err := c.checkStamps(ctx, nil); err != nil {
		return err
	}
	if err := c.rows.checkTables(ctx); err != nil {
		return err
	}
	if len(c.doubtful) > 0 { // the freeze finds those by their vnodes
		if err := c.rows.keepIndexes(ctx); err != nil {
			return err
		}
	}
	if err := c.copier.catchUp(ctx); err != nil {
		return err
	}
	changed := c.touched
	if changed == nil {
		return nil // too many: all are compared again
	}
	c.touched = map[touch]struct{}{}
	differ, err := c.stillDiffering(ctx, changed)
	if err == nil {
		err = c.copier.catchUp(ctx)
	}
	if err != nil {
		differ = changed
	}
	if c.touched != nil {
		for x := range differ {
			c.touched[x] = struct{}{}
		}
	}
	return err
}

// stillDiffering returns those of the changed rows that are not the same on both shards.
func (c *comparer) stillDiffering(ctx context.Context, changed map[touch]struct{}) (map[touch]struct{}, error) {
	differ := map[touch]struct{}{}
	for at := range c.rows.tables {
		t := &c.rows.tables[at]
		var keys []string
		for x := range changed {
			if x.table == at {
				keys = append(keys, x.key)
			}
		}
		for some := range slices.Chunk(keys, changesAtOnce) {
			where := t.among("["+strings.Join(some, ",")+"]", c.rows.scope.mine(t, c.spec.ID))
			hashes, err := onBoth(ctx, c.job, func(ctx context.Context, s *side) (map[string]int64, error) {
				return t.rowsWhere(where).hashes(ctx, s.conn)
			})
			if err != nil {
				return nil, err
			}
			for _, key := range unequal(some, hashes[0], hashes[1]) {
				differ[touch{at, key}] = struct{}{}
			}
			if err := c.rows.checkLinksOf(ctx, t, where); err != nil {
				return nil, err
			}
		}
	}
	return differ, nil
}

// unequal returns those keys whose rows have other hashes here than there. A row that none of the keys names is one of theirs, written otherwise: then nothing can be said of any. Pure.
func unequal(keys []string, here, there map[string]int64) (out []string) {
	named := 0
	for _, key := range keys {
		a, is := here[key]
		b, too := there[key]
		if is != too || a != b {
			out = append(out, key)
		}
		for _, found := range []bool{is, too} {
			if found {
				named++
			}
		}
	}
	if named != len(here)+len(there) {
		return keys
	}
	return out
}
