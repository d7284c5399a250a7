package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/shard/origin"
)

const (
	// dropPatience bounds the drop of one table's index, which waits for every open transaction that has used the
	// table. A migration of that table waits behind it.
	dropPatience = 3 * time.Second
	// endPatience bounds how long the end of a move or a distribution waits for all indexes to be dropped.
	endPatience = 10 * time.Second
)

// DropIndexes removes the vnode indexes that no move needs: those that a move or a distribution could not drop when it
// ended, and those from before Ring.TransientIndexes. It does nothing while rows move. Call it again after an error.
func (m *Mover) DropIndexes(ctx context.Context) error {
	journal, err := m.deps.Journal(ctx)
	if err != nil {
		return err
	}
	return m.dropIndexes(ctx, func(ctx context.Context, conn *pgx.Conn) (needed bool, err error) {
		if needed, err = journal.AnyOpen(ctx); needed || err != nil {
			return needed, err
		}
		// A distribution, or a repair.
		err = conn.QueryRow(ctx, `select exists (select from pg_catalog.pg_locks l where l.locktype = 'advisory'
	and l.database = `+databaseSQL+` and (l.classid, l.objid, l.objsubid) = ($1::int::oid, 0, 2))`,
			int32(origin.LockTableWork)).Scan(&needed)
		return needed, err
	})
}

// dropIndexesAtEnd comes before the end of a move or a distribution is recorded, so that a caller that waits for that
// end finds the application's own schema. What it cannot drop in time is left to DropIndexes.
func (m *Mover) dropIndexesAtEnd(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, endPatience)
	defer cancel()
	err := m.dropIndexes(bounded, func(context.Context, *pgx.Conn) (bool, error) { return false, nil })
	if err != nil && ctx.Err() == nil {
		m.log.Warn("an index that rows were moved by is dropped later", "error", err)
	}
}

// dropIndexes is dropIndexesAtEnd, which needs sessions of its own, unless the open ones find no index.
func (w *TableWork) dropIndexes(ctx context.Context) {
	for _, conn := range w.conns {
		if found, err := conn.Exec(ctx, transientIndexesSQL); err != nil || found.RowsAffected() > 0 {
			w.mover.dropIndexesAtEnd(ctx)
			return
		}
	}
}

// indexesNeeded reports whether rows have begun to move. It is asked before each drop, on that shard's session.
type indexesNeeded func(context.Context, *pgx.Conn) (bool, error)

// dropIndexes works on all shards at once, so that one which is down holds up no other.
func (m *Mover) dropIndexes(ctx context.Context, needed indexesNeeded) error {
	r := m.deps.Ring()
	if !r.TransientIndexes {
		return nil
	}
	errs := make([]error, len(r.Shards))
	each.Parallel(r.Shards, func(i int, name string) {
		s := &indexDropper{deps: m.deps, shard: name, needed: needed}
		defer s.close(ctx)
		errs[i] = onShardError(name, s.run(ctx))
	})
	return errors.Join(errs...)
}

// transientIndexesSQL lists ringside's indexes on computed vnodes, with their tables, and the copies that an
// interrupted REINDEX CONCURRENTLY has left. An index of another name is the operator's own.
const transientIndexesSQL = `
select x.indrelid, (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, x.indrelid, 0)).identity,
	(pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, c.oid, 0)).identity, c.relkind = 'I'
from pg_catalog.pg_depend d
join pg_catalog.pg_class c on d.classid = 'pg_catalog.pg_class'::regclass and c.oid = d.objid
join pg_catalog.pg_index x on x.indexrelid = c.oid
where d.refclassid = 'pg_catalog.pg_proc'::regclass and d.refobjid = pg_catalog.to_regprocedure('ringside.vnode(text)')
	and c.relname ~ '_ringside_idx[0-9]*(_cc(new|old)[0-9]*)?$' and not c.relispartition
	and c.relpersistence <> 't' and pg_catalog.pg_has_role(c.relowner, 'usage')
order by 2, 3`

// transientIndex is a row of transientIndexesSQL. Names are quoted.
type transientIndex struct {
	TableOID    uint32
	Table, Name string
	Partitioned bool
}

// indexDropper drops the indexes of one shard.
type indexDropper struct {
	deps   Deps
	shard  string
	needed indexesNeeded
	conn   *pgx.Conn
}

// open replaces the session after a drop that was given up.
func (d *indexDropper) open(ctx context.Context) (err error) {
	if d.conn == nil || d.conn.IsClosed() {
		d.conn, err = d.deps.access().dialOwned(ctx, d.shard)
	}
	return err
}

func (d *indexDropper) close(ctx context.Context) {
	if d.conn != nil {
		hangUp(ctx, d.conn)
	}
}

func (d *indexDropper) run(ctx context.Context) error {
	indexes, err := d.list(ctx)
	if err != nil {
		return err
	}
	var first error // a table that is in use holds up no other
	for _, index := range indexes {
		if err := d.open(ctx); err != nil {
			return errors.Join(first, err)
		}
		needed, err := d.drop(ctx, index)
		if needed {
			break
		}
		if err != nil && first == nil {
			first = fmt.Errorf("index %s: %w", index.Name, err)
		}
	}
	return first
}

func (d *indexDropper) list(ctx context.Context) ([]transientIndex, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	if err := d.open(ctx); err != nil {
		return nil, err
	}
	rows, _ := d.conn.Query(ctx, transientIndexesSQL) // CollectRows has the error
	indexes, err := pgx.CollectRows(rows, pgx.RowToStructByPos[transientIndex])
	if err == nil && len(indexes) > 0 { // an index may be all that tells of a renamed shard column
		_, err = d.conn.Exec(ctx, `select ringside.note_shard_columns()`)
	}
	return indexes, err
}

func (d *indexDropper) drop(ctx context.Context, index transientIndex) (needed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, dropPatience)
	defer cancel()
	if needed, err = d.needed(ctx, d.conn); needed || err != nil {
		return needed, err
	}
	t := &tableSession{conn: d.conn, oid: index.TableOID, name: index.Table}
	return false, t.alter(ctx, func(t *tableSession) error { return t.dropIndex(ctx, index.Name, index.Partitioned) })
}
