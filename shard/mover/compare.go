package mover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// sum is what is compared of a set of rows.
type sum struct {
	rows int64
	hash string
}

// differError says that rows differ which must not. Nothing was committed.
type differError struct{ table, where string }

func (e *differError) Error() string {
	return fmt.Sprintf("the rows of table %s differ between the shards (%s): the move was cancelled; "+
		"start it again once no migration, and no write with the triggers disabled, is under way", e.table, e.where)
}

// compareAll compares all rows, page by page, while writes go on. What differs may be a change that is on its way, so it is looked at again after that was
// applied; what still differs is remembered to be compared when nothing can change. From its beginning on, changed rows are remembered too (I5).
func (p *part) compareAll(ctx context.Context) error {
	if err := p.stampTables(ctx); err != nil {
		return err
	}
	p.touched, p.doubtful = nil, nil
	if err := p.catchUp(ctx); err != nil { // a page without pending changes is compared once
		return err
	}
	p.touched = map[touch]struct{}{}
	for pages := p.pager(cursor{}, p.tables, &p.scope, checking); ; {
		if err := p.breathe(ctx); err != nil || p.cancel.Load() {
			return err
		}
		begun := time.Now()
		next, ok, err := pages.plan(ctx, p.from)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		start := time.Now()
		differ, err := p.differing(ctx, next)
		if err != nil {
			return err
		}
		pages.taken(next, time.Since(start), p.page())
		if err := p.checkLinksOf(ctx, next.table, next.where); err != nil {
			return err
		}
		rows := differ.rows
		for round := 0; len(differ.vnodes) > 0 && round < 4; round++ {
			if err := p.catchUp(ctx); err != nil {
				return err
			}
			if differ, err = p.differing(ctx, differ); err != nil {
				return err
			}
		}
		if len(differ.vnodes) > 0 {
			p.doubtful = append(p.doubtful, differ)
		}
		if err := p.afterPage(ctx, checking, rows, time.Since(begun)); err != nil {
			return err
		}
	}
	if err := p.catchUp(ctx); err != nil {
		return err
	}
	p.compared = p.touched != nil // else too much has changed meanwhile to compare it while writes wait
	if !p.compared {
		p.setBack(fmt.Sprintf("more than %d rows changed on shard %s during the comparison, so it is repeated: "+
			"lessen the writes, or %s and move fewer vnodes at a time", maxTouched, p.spec.From, p.cancelling()))
	}
	return nil
}

// differing returns what of a page differs: what it has of some of its vnodes.
func (p *part) differing(ctx context.Context, of page) (page, error) {
	if !of.table.Stored { // the vnodes of rows are computed only where something differs
		whole, err := p.sums(ctx, of, "0")
		if of.rows = whole[0][0].rows; err != nil || whole[0][0] == whole[1][0] {
			return of.only(nil), err
		}
	}
	sums, err := p.sums(ctx, of, of.table.vnode())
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
func (p *part) sums(ctx context.Context, of page, by string) ([2]map[uint16]sum, error) {
	sql := fmt.Sprintf(`select %s, %s from %s where %s group by 1`, by, of.table.checksum(), of.table.Name, of.where)
	return onBoth(ctx, p, func(ctx context.Context, s *side) (map[uint16]sum, error) {
		out := map[uint16]sum{}
		rows, err := s.conn.Query(ctx, sql, pgx.QueryExecModeExec) // no page comes twice, so none is prepared
		if err != nil {
			return nil, err
		}
		var vnode uint16
		var x sum
		_, err = pgx.ForEachRow(rows, []any{&vnode, &x.rows, &x.hash}, func() error {
			out[vnode] = x
			return nil
		})
		return out, err
	})
}

// onBoth asks both shards at the same time, each for one answer.
func onBoth[T any](ctx context.Context, p *part, ask func(ctx context.Context, s *side) (T, error)) (answers [2]T, err error) {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		var err error
		answers[1], err = ask(ctx, p.to)
		done <- p.to.blame(err)
	}()
	answers[0], err = ask(ctx, p.from)
	return answers, cmp.Or(p.from.blame(err), <-done)
}

// polish leaves little to be done while writers wait: tables are looked at, what has been noted is applied, and of the rows that have changed since all were compared those that are equal by now
// need not be compared again, unless they change once more.
func (p *part) polish(ctx context.Context) error {
	if err := p.checkStamps(ctx, nil); err != nil {
		return err
	}
	if err := p.checkTables(ctx); err != nil {
		return err
	}
	if err := p.catchUp(ctx); err != nil {
		return err
	}
	changed := p.touched
	if changed == nil {
		return nil // too many: all are compared again
	}
	p.touched = map[touch]struct{}{}
	differ, err := p.stillDiffering(ctx, changed)
	if err == nil {
		err = p.catchUp(ctx)
	}
	if err != nil {
		differ = changed
	}
	if p.touched != nil {
		for x := range differ {
			p.touched[x] = struct{}{}
		}
	}
	return err
}

// stillDiffering returns those of the changed rows that are not the same on both shards.
func (p *part) stillDiffering(ctx context.Context, changed map[touch]struct{}) (map[touch]struct{}, error) {
	differ := map[touch]struct{}{}
	for at := range p.tables {
		t := &p.tables[at]
		var keys []string
		for x := range changed {
			if x.table == at {
				keys = append(keys, x.key)
			}
		}
		for some := range slices.Chunk(keys, changesAtOnce) {
			hashes, err := onBoth(ctx, p, func(ctx context.Context, s *side) (map[string]int64, error) {
				return t.hashes(ctx, s.conn, some, p.scope.mine(t, s.part))
			})
			if err != nil {
				return nil, err
			}
			for _, key := range unequal(some, hashes[0], hashes[1]) {
				differ[touch{at, key}] = struct{}{}
			}
			where := t.among("["+strings.Join(some, ",")+"]", p.scope.mine(t, p.from.part))
			if err := p.checkLinksOf(ctx, t, where); err != nil {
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
