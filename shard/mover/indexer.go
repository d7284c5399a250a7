package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard"
)

// Rows are found by an index on their vnode and primary key. An application's schema tools reject or drop an index that
// they have not made, so it exists only while rows move: an indexer builds it, and dropindexes.go removes it. Neither
// keeps a record. The index decides nothing but speed, so losing it, to either of them or to a migration, costs only
// another build.

// smallTable is the size in bytes up to which a table needs no index. Computing the vnodes of all its rows must fit
// into a cut-over's block of writes.
const smallTable = 256 << 10

// indexer keeps the vnode indexes that one move of rows needs. One goroutine uses it.
type indexer struct {
	due   time.Time       // of the next look
	small map[string]bool // the tables that had no index and needed none at the last look, on the shard that is read
}

// indexState is a sharded table without the column ringside_vnode, on one shard.
type indexState struct {
	OID            uint32
	Name           string // quoted, with its schema
	Column         string
	Large, Indexed bool
}

// isLargeSQL is the condition that a table, with its partitions, is above smallTable.
func isLargeSQL(table string) string {
	return fmt.Sprintf(`coalesce((select sum(pg_catalog.pg_table_size(p.rel)) from ringside.table_tree(%s) p(rel)), 0) > %d`,
		table, smallTable)
}

// indexStatesSQL lists indexState for the tables $1. A table that has lost a key is left to the checks that refuse it.
var indexStatesSQL = `
select s.tbl::oid, (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, s.tbl, 0)).identity, s.shard_by::text,
	` + isLargeSQL("s.tbl") + `, s.indexed
from ringside.sharded_table s
where not s.stored and s.shard_by is not null and exists (select from ringside.primary_key(s.tbl))
	and s.tbl = any ($1::oid[])
order by 2`

// missingIndex is an index that is to be built.
type missingIndex struct {
	indexState
	on shardSession
}

// shardTables is some tables of one shard.
type shardTables struct {
	shardSession
	tables []table
}

// missing lists the indexes that the shards lack. Rows are read on the first shard, so the others also need the index
// of each table that is large there. It looks about once a second, and reports none in between.
func (x *indexer) missing(ctx context.Context, shards ...shardTables) (all []missingIndex, err error) {
	begun := time.Now()
	if begun.Before(x.due) {
		return nil, nil
	}
	small, large := map[string]bool{}, map[string]bool{}
	for i, s := range shards {
		states, err := s.indexStates(ctx)
		if err != nil {
			return nil, &shardError{s.name, err}
		}
		for _, t := range states {
			if i == 0 {
				small[t.Name], large[t.Name] = !t.Large && !t.Indexed, t.Large
			}
			if !t.Indexed && (t.Large || large[t.Name]) {
				all = append(all, missingIndex{t, s.shardSession})
			}
		}
	}
	if x.small = small; len(all) == 0 {
		// A look at thousands of tables takes long, and must not take most of a move's time.
		x.due = time.Now().Add(max(time.Second, 20*time.Since(begun)))
	}
	return all, nil
}

func (s shardTables) indexStates(ctx context.Context) ([]indexState, error) {
	computed := each.Filter(s.tables, func(t table) bool { return !t.Stored })
	oids := each.Map(computed, func(t table) int64 { return t.OID })
	if len(oids) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	rows, _ := s.conn.Query(ctx, indexStatesSQL, oids) // CollectRows has the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[indexState])
}

// build builds the index while reads and writes go on. Only ctx bounds it. See Sharding.Waiting.
func (m missingIndex) build(ctx context.Context, waiting func(string)) error {
	t := &tableSession{conn: m.on.conn, oid: m.OID, name: m.Name, waiting: waiting}
	return t.alter(ctx, func(t *tableSession) error {
		state, err := t.check(ctx, m.Column)
		if err != nil {
			return err
		}
		return t.index(ctx, m.Column, state)
	})
}

// keepIndexes gives the part's tables their indexes on both shards. It may be called before each page.
func (sel *selection) keepIndexes(ctx context.Context) error {
	missing, err := sel.indexer.missing(ctx, sel.from.with(sel.described[0]), sel.to.with(sel.described[1]))
	if len(missing) == 0 {
		return err
	}
	ctx, stop := sel.untilCancelled(ctx)
	defer stop()
	err = sel.buildIndexes(ctx, missing)
	if _, refused := errors.AsType[*TableError](err); refused {
		return fmt.Errorf("%w: %w", errTables, err)
	}
	if err != nil && sel.cancel.Load() {
		return shard.ErrMoveState // the next look finds the part cancelled
	}
	return err
}

func (s *side) with(tables []table) shardTables {
	return shardTables{shardSession{name: s.shard, conn: s.conn}, tables}
}

// untilCancelled returns a context that ends when the operator cancels the part, since a build may take hours.
func (j *job) untilCancelled(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	go func() {
		for wait.Sleep(ctx, reportEvery) == nil {
			if j.cancel.Load() {
				stop()
			}
		}
	}()
	return ctx, stop
}

// buildIndexes shows each build as the part's reason.
func (j *job) buildIndexes(ctx context.Context, missing []missingIndex) error {
	for _, m := range missing {
		building := fmt.Sprintf("shard %s builds an index on table %s", m.on.name, m.Name)
		j.holdUp(building)
		err := m.build(ctx, func(what string) {
			if what == "" {
				j.holdUp(building)
			} else {
				j.holdUp(fmt.Sprintf("%s, and waits for %s: let it finish, or end that transaction", building, what))
			}
		})
		if j.holdUp(""); err != nil {
			return &shardError{m.on.name, err}
		}
	}
	return nil
}
