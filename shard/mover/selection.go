package mover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
)

// selection is the rows that a part moves: which tables, and which rows of each.
type selection struct {
	*job
	scope     scope
	tables    []table     // as the source describes them, with the destination's triggers; nil: not looked at yet
	described [2][]table  // as each shard describes them
	sharded   []Placement // as the catalog last had them
	indexer   indexer
}

// within describes the tables before what needs them.
func (sel *selection) within(ctx context.Context, do func(ctx context.Context) error) error {
	if err := sel.describeTables(ctx); err != nil {
		return err
	}
	if err := sel.narrow(ctx); err != nil {
		return err
	}
	return do(ctx)
}

func (sel *selection) describeTables(ctx context.Context) error {
	if sel.tables != nil {
		return nil
	}
	return sel.checkTables(ctx)
}

// narrow finds out which shard keys do not go with the vnodes. From when the source has enlisted them until the part is
// gone this does not change.
func (sel *selection) narrow(ctx context.Context) (err error) {
	if sel.spec.Key != "" || sel.scope.known {
		return nil
	}
	ctx, cancel := sel.bounded(ctx)
	defer cancel()
	if sel.scope.without, err = apart(ctx, sel.from.conn, sel.spec.Vnodes); err == nil {
		sel.scope.known = true
	}
	return err
}

// rowsOf is the condition for the part's rows with those keys, on either shard.
func (sel *selection) rowsOf(t *table, keys map[string]struct{}) string {
	return t.among(keyList(keys), sel.scope.mine(t, sel.spec.ID))
}

// checkTables describes the tables on both shards, and checks what the plan has checked of them, and that they are the
// ones that were copied.
func (sel *selection) checkTables(ctx context.Context) error {
	placements := sel.deps.withKeyspaces(sel.sharded)
	moved, err := sel.readManifest(ctx)
	if err != nil {
		return err
	}
	now, err := onBoth(ctx, sel.job, func(ctx context.Context, s *side) (description, error) {
		d, err := describeShard(ctx, s.conn, s.shard, withRules)
		if err != nil {
			return d, err
		}
		tables := d.tables
		if i := slices.IndexFunc(tables, func(t table) bool { return !moved.has(s, &t) }); i >= 0 {
			return d, fmt.Errorf("%w: table %s was sharded or replaced on shard %s meanwhile: start the move again",
				errTables, tables[i].Name, s.shard)
		}
		required, err := resolve(ctx, s.conn, placements)
		if why := unmovable(tables, required, d.findings(sel.deps.keyspaceTables(), nil)); err == nil && len(why) > 0 {
			err = fmt.Errorf("%w: shard %s: %s", errTables, s.shard, strings.Join(why, "; "))
		}
		return d, err
	})
	if err != nil {
		return err
	}
	what := cmp.Or(differences(now[0], now[1], now[0].tables, now[1].tables)...)
	if what == "" && sel.tables != nil {
		what = sinceCopied(sel.tables, now[0].tables)
	}
	if what != "" {
		return fmt.Errorf("%w: %s", errTables, what)
	}
	sel.described, sel.tables = [2][]table{now[0].tables, now[1].tables}, append([]table{}, now[0].tables...)
	for i := range sel.tables {
		sel.tables[i].Muted = sel.described[1][i].Muted // it is there that they would fire
	}
	return nil
}

// sinceCopied says how tables are no longer those whose rows were copied; empty: they are. Pure.
func sinceCopied(copied, now []table) string {
	const again = ": start the move again"
	for i := range now {
		switch t, was := &now[i], tableNamed(copied, now[i].Name); {
		case was == nil:
			return "table " + t.Name + " was sharded meanwhile" + again
		case was.OID != t.OID:
			return "table " + t.Name + " was replaced" + again
		case was.ShardBy != t.ShardBy || !slices.Equal(was.Columns, t.Columns) || !slices.Equal(was.Key, t.Key):
			return "the columns or the keys of table " + t.Name + " were altered" + again
		}
	}
	for i := range copied {
		if tableNamed(now, copied[i].Name) == nil {
			return "table " + copied[i].Name + " was detached, renamed or dropped" + again
		}
	}
	return ""
}

// readSharded reads the sharded tables from the catalog, which must not happen while writes wait.
func (sel *selection) readSharded(ctx context.Context) (err error) {
	ctx, cancel := sel.bounded(ctx)
	defer cancel()
	if sel.sharded, err = sel.deps.sharded(ctx); err != nil {
		return &putOff{err.Error()}
	}
	return nil
}

// checkSequences judges the sequences as the plan has: the source has drawn values since.
func (sel *selection) checkSequences(ctx context.Context) error {
	now, err := onBoth(ctx, sel.job, func(ctx context.Context, s *side) ([]table, error) { return describe(ctx, s.conn) })
	if err != nil {
		return err
	}
	ctx, cancel := sel.bounded(ctx)
	defer cancel()
	r := route{from: sel.from.conn, to: sel.to.conn, source: sel.spec.From, destination: sel.spec.To, scope: &sel.scope}
	found, err := r.judgeSequences(ctx, now[0], now[1], sel.deps)
	if err == nil && len(found.refused) > 0 {
		return fmt.Errorf("%w: %s", errSequence, found.refused[0])
	}
	return err
}
