package mover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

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

// stamps are those of one shard's tables, by name.
type stamps map[string]string

func (s *side) stamps(ctx context.Context) (stamps, error) {
	rows, _ := s.conn.Query(ctx, stampsSQL) // scanStamps has the error
	return scanStamps(rows)
}

func scanStamps(rows pgx.Rows) (stamps, error) {
	out := stamps{}
	var name, stamp string
	_, err := pgx.ForEachRow(rows, []any{&name, &stamp}, func() error {
		out[name] = stamp
		return nil
	})
	return out, err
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
func (p *part) stampTables(ctx context.Context) (err error) {
	p.stamped, err = onBoth(ctx, p, func(ctx context.Context, s *side) (stamps, error) { return s.stamps(ctx) })
	if err != nil {
		return err
	}
	return p.checkTables(ctx)
}

// checkStamps is the check of the tables that is cheap enough for the freeze. If one was altered since all rows were
// compared, the cut-over is put off and they are compared again. Unless last is nil, the same round trip reads the
// source's changes into it.
func (p *part) checkStamps(ctx context.Context, last *noted) error {
	placements := p.deps.withKeyspaces(p.sharded)
	type sight struct {
		stamps   stamps
		required []requirement
	}
	var unread error // an altered table explains it better
	now, err := onBoth(ctx, p, func(ctx context.Context, s *side) (x sight, err error) {
		// Locks come first: a transaction that ends between the two statements shows in the stamps.
		var b pgx.Batch
		var altering error // not returned to the batch, which would discard its prepared statements
		b.Queue(alteringSQL).Query(func(rows pgx.Rows) error {
			var holder, table string
			_, err := pgx.ForEachRow(rows, []any{&holder, &table}, func() error {
				altering = &putOff{fmt.Sprintf("%s is altering table %s on shard %s: let it finish, or end it",
					holder, table, s.shard)}
				return nil
			})
			return err
		})
		b.Queue(stampsSQL).Query(func(rows pgx.Rows) (err error) {
			x.stamps, err = scanStamps(rows)
			return err
		})
		b.Queue(resolveSQL, placedTables(placements)).Query(func(rows pgx.Rows) (err error) {
			x.required, err = scanRequirements(rows, placements)
			return err
		})
		if s.source && last != nil {
			b.Queue(changesSQL, s.part, maxTouched).Query(func(rows pgx.Rows) error {
				*last, unread = scanChanges(rows, s, p.tables)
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
	for i, s := range []*side{p.from, p.to} {
		if name := p.stamped[i].changed(now[i].stamps); name != "" {
			p.compared = false
			return &putOff{fmt.Sprintf("table %s was altered on shard %s, so all rows are compared again: "+
				"hold migrations back until the move is done", name, s.shard)}
		}
		for _, r := range now[i].required {
			if why := r.unmet(p.described[i]); why != "" {
				return fmt.Errorf("%w: shard %s: %s", errTables, s.shard, why)
			}
		}
	}
	return unread
}

// checkTables describes the tables on both shards, and checks what the plan has checked of them, and that they are the
// ones that were copied.
func (p *part) checkTables(ctx context.Context) error {
	placements := p.deps.withKeyspaces(p.sharded)
	moved, err := p.readManifest(ctx)
	if err != nil {
		return err
	}
	now, err := onBoth(ctx, p, func(ctx context.Context, s *side) (description, error) {
		d, err := describeShard(ctx, s.conn, s.shard, withoutCode)
		if err != nil {
			return d, err
		}
		tables := d.tables
		if i := slices.IndexFunc(tables, func(t table) bool { return !moved.has(s, &t) }); i >= 0 {
			return d, fmt.Errorf("%w: table %s was sharded or replaced on shard %s meanwhile: start the move again",
				errTables, tables[i].Name, s.shard)
		}
		required, err := resolve(ctx, s.conn, placements)
		if why := unmovable(tables, required, d.findings(p.deps.keyspaceTables(), nil)); err == nil && len(why) > 0 {
			err = fmt.Errorf("%w: shard %s: %s", errTables, s.shard, strings.Join(why, "; "))
		}
		return d, err
	})
	if err != nil {
		return err
	}
	what := cmp.Or(differences(now[0], now[1], now[0].tables, now[1].tables)...)
	if what == "" && p.tables != nil {
		what = sinceCopied(p.tables, now[0].tables)
	}
	if what != "" {
		return fmt.Errorf("%w: %s", errTables, what)
	}
	p.described, p.tables = [2][]table{now[0].tables, now[1].tables}, append([]table{}, now[0].tables...)
	for i := range p.tables {
		p.tables[i].Muted = p.described[1][i].Muted // it is there that they would fire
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
func (p *part) readSharded(ctx context.Context) (err error) {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	if p.sharded, err = p.deps.sharded(ctx); err != nil {
		return &putOff{err.Error()}
	}
	return nil
}

// checkSequences judges the sequences as the plan has: the source has drawn values since.
func (p *part) checkSequences(ctx context.Context) error {
	now, err := onBoth(ctx, p, func(ctx context.Context, s *side) ([]table, error) { return describe(ctx, s.conn) })
	if err != nil {
		return err
	}
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	r := route{from: p.from.conn, to: p.to.conn, source: p.spec.From, destination: p.spec.To, scope: &p.scope}
	found, err := r.judgeSequences(ctx, now[0], now[1], p.deps)
	if err == nil && len(found.refused) > 0 {
		return fmt.Errorf("%w: %s", errSequence, found.refused[0])
	}
	return err
}
