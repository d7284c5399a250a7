package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/wait"
	"ringside/shard"
)

// What the plan has checked can change during a move, and DDL changes rows without any trigger noting it (I10):
//
//  1. The driver compares all rows.
//  2. A migration rewrites a table on the source, or updates rows while the guard is disabled.
//  3. The driver freezes the source, finds no noted change, and commits the rows of step 1.
//
// So the definitions are stamped before step 1, and the stamps are compared in the freeze. Nothing has to be stored
// for another driver: it compares all rows itself, after a stamp of its own.

// guardedSQL lists the guarded tables and their partitions. It takes no lock on them, so it never waits for DDL.
const guardedSQL = `
with recursive guarded (root, oid) as (
	select g.tgrelid, g.tgrelid from pg_catalog.pg_trigger g where g.tgname = 'ringside_guard' and g.tgparentid = 0
	union all select m.root, h.inhrelid from guarded m join pg_catalog.pg_inherits h on h.inhparent = m.oid
)`

// stampsSQL digests the catalog rows that define each table by their xmin, which also shows a change that was undone.
// VACUUM and ANALYZE update pg_class in place, and leave its xmin alone.
const stampsSQL = guardedSQL + `
select m.root::regclass::text, pg_catalog.md5(string_agg(row(c.oid, c.xmin, c.relfilenode,
	array(select g.xmin from pg_catalog.pg_trigger g where g.tgrelid = c.oid and not ` + shard.ReportTriggerSQL + `
		order by g.oid),
	array(select r.xmin from pg_catalog.pg_rewrite r where r.ev_class = c.oid order by r.oid),
	array(select x.indexrelid from pg_catalog.pg_index x where x.indrelid = c.oid and x.indisprimary),
	array(select row(a.xmin, array(select e.xmin from pg_catalog.pg_type y
			join pg_catalog.pg_enum e on e.enumtypid in (y.oid, y.typelem, y.typbasetype)
			where y.oid = a.atttypid order by e.oid))::text
		from pg_catalog.pg_attribute a where a.attrelid = c.oid and c.oid = m.root and a.attnum > 0 order by a.attnum)
	)::text, ',' order by c.oid))
from guarded m join pg_catalog.pg_class c on c.oid = m.oid group by m.root`

// alteringSQL names a transaction that holds a lock which DDL takes on such a table. What it changes is not visible
// yet.
const alteringSQL = guardedSQL + `
select coalesce('process ' || l.pid, 'a prepared transaction'), m.oid::regclass::text
from pg_catalog.pg_locks l join guarded m on m.oid = l.relation
where l.locktype = 'relation' and l.granted
	and l.mode in ('ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
	and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = current_database())
	and not exists (select from pg_catalog.pg_stat_progress_vacuum v where v.pid = l.pid)
limit 1`

func alteringReason(holder, table string, s *side) string {
	return fmt.Sprintf("%s is altering table %s on shard %s: let it finish, or end it", holder, table, s.shard)
}

// awaitMigration keeps a part from beginning while a transaction alters a sharded table, or has given a new table a
// foreign key to one. The part could not end before that transaction anyway, and one of the two would fail.
func (j *job) awaitMigration(ctx context.Context, s *side) error {
	asked, cancel := j.bounded(ctx)
	defer cancel()
	var holder, table string
	err := s.conn.QueryRow(asked, alteringSQL).Scan(&holder, &table)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return s.blame(err)
	}
	j.holdUp(alteringReason(holder, table, s))
	return cmp.Or(wait.Sleep(ctx, afterError), shard.ErrMoveState)
}

// stamps are those of one shard's tables, by name.
type stamps map[string]string

func (s *side) stamps(ctx context.Context) (stamps, error) {
	rows, _ := s.conn.Query(ctx, stampsSQL) // Pairs has the error
	return fetch.Pairs[string, string](rows)
}

// changed returns a table that was altered, added or removed; empty: none was. Pure.
func (before stamps) changed(now stamps) string {
	for _, of := range []stamps{before, now} {
		for _, name := range slices.Sorted(maps.Keys(of)) {
			if before[name] != now[name] {
				return name
			}
		}
	}
	return ""
}

// stampTables begins the time in which no table may be altered, and checks the tables as they are at its beginning.
func (c *comparer) stampTables(ctx context.Context) (err error) {
	c.stamped, err = onBoth(ctx, c.job, func(ctx context.Context, s *side) (stamps, error) { return s.stamps(ctx) })
	if err != nil {
		return err
	}
	return c.rows.checkTables(ctx)
}

// checkStamps is the check of the tables that is cheap enough for the freeze. If one was altered since all rows were
// compared, the cut-over is put off and they are compared again. Unless last is nil, the same round trip reads the
// source's changes into it.
func (c *comparer) checkStamps(ctx context.Context, last *noted) error {
	placements := c.deps.withKeyspaces(c.rows.sharded)
	type sight struct {
		stamps   stamps
		required []requirement
	}
	var unread error // an altered table explains it better
	now, err := onBoth(ctx, c.job, func(ctx context.Context, s *side) (x sight, err error) {
		// Locks come first: a transaction that ends between the two statements shows in the stamps.
		var b pgx.Batch
		var altering error // not returned to the batch, which would discard its prepared statements
		b.Queue(alteringSQL).Query(func(rows pgx.Rows) error {
			var holder, table string
			_, err := pgx.ForEachRow(rows, []any{&holder, &table}, func() error {
				altering = &putOff{alteringReason(holder, table, s)}
				return nil
			})
			return err
		})
		b.Queue(stampsSQL).Query(func(rows pgx.Rows) (err error) {
			x.stamps, err = fetch.Pairs[string, string](rows)
			return err
		})
		b.Queue(resolveSQL, placedTables(placements)).Query(func(rows pgx.Rows) (err error) {
			x.required, err = scanRequirements(rows, placements)
			return err
		})
		if s.source && last != nil {
			b.Queue(changesSQL, s.part, maxTouched).Query(func(rows pgx.Rows) error {
				*last, unread = scanChanges(rows, s, c.rows.tables)
				return rows.Err()
			})
		}
		if err = s.conn.SendBatch(ctx, &b).Close(); err == nil {
			err = altering
		}
		return x, err
	})
	if err != nil {
		return err
	}
	for i, s := range []*side{c.from, c.to} {
		if name := c.stamped[i].changed(now[i].stamps); name != "" {
			c.compared = false
			return &putOff{fmt.Sprintf("table %s was altered on shard %s, so all rows are compared again: "+
				"hold migrations back until the move is done", name, s.shard)}
		}
		for _, r := range now[i].required {
			if why := r.unmet(c.rows.described[i]); why != "" {
				return fmt.Errorf("%w: shard %s: %s", errTables, s.shard, why)
			}
		}
	}
	return unread
}
