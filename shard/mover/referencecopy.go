package mover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard/cdc"
	"ringside/shard/origin"
)

// This file makes, repairs and deletes the copies of reference tables.

// longTransactionSQL lets a transaction read or write whole tables, and idle while another shard does. Its session
// needs Mover.watch.
const longTransactionSQL = `set local statement_timeout = 0; set local idle_in_transaction_session_timeout = '5min'`

// beginCopySQL begins a transaction that changes copies. It outwaits deadlock_timeout, after which autovacuum gives
// way. The home shard acts on its commit, so that must be durable.
const beginCopySQL = `begin isolation level read committed; ` + longTransactionSQL + `;
set local lock_timeout = '2s'; set local enable_nestloop = off;
select set_config('ringside.mover', 'on', true), pg_logical_emit_message(true, '` + cdc.MoverOrigin + `', ''),
	case current_setting('synchronous_commit') when 'off' then set_config('synchronous_commit', 'local', true) end`

// listCopiesSQL notes that the shard $2 has copies of the tables $1.
const listCopiesSQL = `insert into ringside.reference_copy (tbl, shard)
select t::regclass, $2 from pg_catalog.unnest($1::text[]) t on conflict do nothing`

func (w *TableWork) session(name string) shardSession {
	return shardSession{name, name == w.Home, w.conns[name]}
}

// Replicate makes the tables reference tables on all shards, and makes each copy equal to the home shard's rows. The
// error wraps a *TableError if waiting cannot help.
func (w *TableWork) Replicate(ctx context.Context, tables []string) error {
	home := w.session(w.Home)
	if _, err := home.fitReferences(ctx, tables); err != nil {
		return err
	}
	if err := w.attachWhereMissing(ctx, home, tables); err != nil || len(w.others) == 0 {
		return err
	}
	if err := w.copyToOthers(ctx, tables); err != nil {
		return err
	}
	return w.awaitShards(ctx, allStandbys, append([]string{w.Home}, w.others...)...) // before any client reads a copy
}

// copyToOthers needs the tables to have their triggers on the home shard. Their writers wait while it copies (R1).
func (w *TableWork) copyToOthers(ctx context.Context, tables []string) (err error) {
	home, copies := w.session(w.Home), make([][]reference, len(w.others))
	for i, name := range w.others {
		if copies[i], err = (replica{home, w.session(name)}).check(ctx, tables); err != nil {
			return err
		}
	}
	for _, name := range w.others {
		for _, table := range tables { // also if it has the triggers: a migration may have added one of the user's
			if err := w.attachReference(ctx, w.session(name), table); err != nil {
				return err
			}
		}
	}
	if err := home.lockReferences(ctx, w.sharding(ctx, w.Home).Waiting); err != nil {
		return err
	}
	if err := home.exec(ctx, longTransactionSQL); err != nil {
		return err
	}
	for i, name := range w.others {
		if err := (replica{home, w.session(name)}).copy(ctx, copies[i]); err != nil {
			return err
		}
		// Writers wait meanwhile. KeepCopies replaces a copy that is lost with an asynchronous standby.
		if err := w.awaitShards(ctx, syncStandbys, name); err != nil {
			return err
		}
		if err := home.exec(ctx, listCopiesSQL, quotedNames(copies[i]), name); err != nil {
			return err
		}
	}
	return home.exec(ctx, `commit`)
}

// attachWhereMissing gives their triggers to those of the tables that exist and lack them.
func (w *TableWork) attachWhereMissing(ctx context.Context, s shardSession, tables []string) error {
	states, err := s.copyStates(ctx, tables)
	if err != nil {
		return err
	}
	for _, state := range states {
		if !state.unattached() {
			continue
		}
		if err := w.attachReference(ctx, s, state.Table); err != nil {
			return err
		}
	}
	return nil
}

// attachReference adds ringside's triggers. On a copy it disables those of the user too.
func (w *TableWork) attachReference(ctx context.Context, s shardSession, table string) error {
	return w.alter(ctx, s, table, func(t *tableSession) error {
		return t.briefly(ctx, t.whole(), blockWrites, `select `+t.call("attach_reference", strconv.FormatBool(!s.home)))
	})
}

func (w *TableWork) alter(ctx context.Context, s shardSession, table string, do func(*tableSession) error) error {
	return onShardError(s.name, alterTable(ctx, s.conn, table, w.sharding(ctx, s.name).Waiting, do))
}

const referenceWritersSQL = `select distinct l.virtualtransaction, coalesce(l.pid, 0), false from pg_catalog.pg_locks l
where l.locktype = 'advisory' and l.granted and l.database = ` + databaseSQL + `
	and (l.classid, l.objid, l.objsubid) = ($1::int::oid, 0, 2)`

// lockReferences begins a transaction on the home shard during which nobody writes a reference table. It queues for the
// lock as tableSession.briefly does. waiting is as in Sharding.
func (s shardSession) lockReferences(ctx context.Context, waiting func(string)) error {
	attempt := fmt.Sprintf(`begin isolation level read committed; set local lock_timeout = %s;
select ringside.lock_references(); set local lock_timeout to default`, milliseconds(tableLockWait))
	var before []holder
	for reported := ""; ; {
		rows, _ := s.conn.Query(ctx, referenceWritersSQL, int32(origin.LockReferences)) // CollectRows has the error
		writers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[holder])
		if err != nil {
			return onShardError(s.name, err)
		}
		if inTheWay := processNames(holderPIDs(lasting(before, writers))); inTheWay == "" {
			if err := s.exec(ctx, attempt); code(err) != "55P03" {
				return err
			}
			if err := s.exec(ctx, `rollback`); err != nil {
				return err
			}
		} else if inTheWay != reported {
			reported = inTheWay
			waiting(inTheWay)
		}
		before = writers
		if err := wait.Sleep(ctx, tableLockPause/2+rand.N(tableLockPause)); err != nil {
			return err
		}
	}
}

// lockReferencesOrTell is lockReferences for a caller whose ctx ends soon. The error names who was in the way.
func (s shardSession) lockReferencesOrTell(ctx context.Context) error {
	var writers string
	err := s.lockReferences(ctx, func(what string) { writers = what })
	if err != nil && writers != "" {
		return fmt.Errorf("%s has written a reference table on shard %s: end that transaction, or let it finish: %w",
			writers, s.name, err)
	}
	return err
}

func quotedNames(tables []reference) []string {
	return each.Map(tables, func(t reference) string { return t.Name })
}

// beginChanging begins a transaction on a shard with copies, in which it is the only writer of the tables.
//
// The home shard's lock alone would not do. A writer gives that up when it commits there, while its part on this shard
// is still prepared. And the lock ends with its session:
//
//  1. The copier reads the rows of the home shard, and loses its session there.
//  2. A writer changes a row on the home shard and on this one.
//  3. The copier finds that this shard's row differs from the one that it has read, and puts that back.
func (s shardSession) beginChanging(ctx context.Context, tables []reference) error {
	sql := beginCopySQL
	if slices.ContainsFunc(tables, func(t reference) bool { return t.Joined }) {
		sql += "; " + mute
	}
	return s.exec(ctx, fmt.Sprintf(`%s; lock table %s in %s mode`,
		sql, strings.Join(quotedNames(tables), ", "), blockWrites))
}

// copy makes the copies of the tables equal to the home shard's rows, all in one transaction, so that the foreign keys
// among them hold in every snapshot. The caller holds the home shard's lock.
func (r replica) copy(ctx context.Context, tables []reference) error {
	if err := r.to.beginChanging(ctx, tables); err != nil {
		return err
	}
	var shrunk []*reference
	for i := range tables {
		deleted, err := r.copyTable(ctx, &tables[i])
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && isPermanent(pg.Code) {
			return &TableError{Reason: strings.TrimSpace(fmt.Sprintf(
				"shard %s does not take the rows of table %s: %s. %s", r.to.name, tables[i].Name, pg.Message, pg.Detail))}
		}
		if err != nil {
			return err
		}
		if deleted > 0 {
			shrunk = append(shrunk, &tables[i])
		}
	}
	for _, t := range shrunk {
		if err := r.checkReferrers(ctx, t); err != nil {
			return err
		}
	}
	if err := r.to.exec(ctx, listCopiesSQL, quotedNames(tables), r.to.name); err != nil {
		return err
	}
	return r.to.exec(ctx, `commit`)
}

// copyTable returns how many rows it has deleted or replaced.
func (r replica) copyTable(ctx context.Context, t *reference) (deleted int64, err error) {
	want, have, err := r.checksums(ctx, t)
	switch {
	case err != nil || want == have:
		return 0, err
	case have.rows == 0:
		err = r.stream(ctx, t, t.Name)
	default:
		deleted, err = r.merge(ctx, t)
	}
	if err != nil {
		return 0, err
	}
	if deleted > 0 && !t.Copy {
		return 0, r.wouldLose(t, fmt.Sprintf("%d of them", deleted))
	}
	if have, err = r.to.checksum(ctx, t); err == nil && have != want {
		err = &TableError{Reason: fmt.Sprintf("rows of table %s differ on shard %s after they were copied from shard "+
			"%s: make its generated columns and its types equal on both", t.Name, r.to.name, r.home.name)}
	}
	return deleted, err
}

func (r replica) stream(ctx context.Context, t *reference, into string) error {
	if _, _, err := t.allRows().copy(ctx, r.home.conn, r.to.conn, into); err != nil {
		return fmt.Errorf("copying table %s from shard %s to shard %s: %w", t.Name, r.home.name, r.to.name, err)
	}
	return nil
}

// merge replaces only the rows that differ. The shard may be in use, and a foreign key that is checked against a row
// while that is being replaced fails.
func (r replica) merge(ctx context.Context, t *reference) (deleted int64, err error) {
	const staged = "pg_temp.ringside_staged"
	err = r.to.exec(ctx, fmt.Sprintf(`create table %s as select %s from %s with no data`, staged, t.columns(), t.Name))
	if err != nil {
		return 0, err
	}
	if err := r.stream(ctx, t, staged); err != nil {
		return 0, err
	}
	same := rowText("have.", t.stored()) + " = " + rowText("want.", t.stored())
	tag, err := r.to.conn.Exec(ctx, fmt.Sprintf(
		`delete from %s have where not exists (select from %s want where %s)`, t.Name, staged, same))
	if err != nil {
		return 0, onShardError(r.to.name, err)
	}
	return tag.RowsAffected(), r.to.exec(ctx, fmt.Sprintf(`insert into %[1]s (%[2]s) overriding system value
select %[2]s from %[3]s want where not exists (select from %[1]s have where %[4]s); drop table %[3]s`,
		t.Name, t.columns(), staged, same))
}

// referrersSQL gives, for each foreign key to the table $1, a query for whether a row violates it.
const referrersSQL = `select k.conname::text, k.conrelid::regclass::text, pg_catalog.format(
	'select exists (select from %s f where %s and not exists (select from %s t where %s))',
	k.conrelid::regclass, string_agg(pg_catalog.format('f.%I is not null', f.attname), ' and '), k.confrelid::regclass,
	string_agg(pg_catalog.format('t.%I operator(%s.%s) f.%I',
		t.attname, o.oprnamespace::regnamespace, o.oprname, f.attname), ' and '))
from pg_catalog.pg_constraint k cross join lateral unnest(k.conkey, k.confkey, k.conpfeqop) as p(f, t, o)
join pg_catalog.pg_attribute f on (f.attrelid, f.attnum) = (k.conrelid, p.f)
join pg_catalog.pg_attribute t on (t.attrelid, t.attnum) = (k.confrelid, p.t)
join pg_catalog.pg_operator o on o.oid = p.o
where k.contype = 'f' and k.conparentid = 0 and k.convalidated and k.confrelid = $1::oid
group by k.conname, k.conrelid, k.confrelid`

// checkReferrers does for the rows that were deleted from a copy what the muted foreign keys have not.
func (r replica) checkReferrers(ctx context.Context, t *reference) error {
	type referrer struct{ Key, Table, Violated string }
	rows, _ := r.to.conn.Query(ctx, referrersSQL, uint32(t.OID)) // CollectRows has the error
	referrers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[referrer])
	if err != nil {
		return onShardError(r.to.name, err)
	}
	for _, k := range referrers {
		var violated bool
		if err := r.to.conn.QueryRow(ctx, k.Violated, pgx.QueryExecModeExec).Scan(&violated); err != nil {
			return onShardError(r.to.name, err)
		}
		if violated {
			return &TableError{Reason: fmt.Sprintf("rows of table %s on shard %s refer, by foreign key %s, to rows of "+
				"table %s that shard %s does not have: change or delete them, or name %[1]s too if it is a reference table",
				k.Table, r.to.name, k.Key, t.Name, r.home.name)}
		}
	}
	return nil
}

// Release makes the tables ordinary tables of the home shard, and deletes their copies. Nobody may be reading those.
func (w *TableWork) Release(ctx context.Context, tables []string) error {
	// The home shard goes first: its triggers refuse writers.
	if err := w.releaseOn(ctx, w.session(w.Home), tables); err != nil || len(w.others) == 0 {
		return err
	}
	// After a failover of either, clients would use the copies again.
	if err := w.awaitShards(ctx, allStandbys, w.Home); err != nil {
		return err
	}
	if err := w.awaitCatalog(ctx); err != nil {
		return err
	}
	for _, name := range w.others {
		if err := w.releaseOn(ctx, w.session(name), tables); err != nil {
			return err
		}
	}
	return nil
}

func (w *TableWork) releaseOn(ctx context.Context, s shardSession, tables []string) error {
	states, err := s.copyStates(ctx, tables)
	if err != nil {
		return err
	}
	// Writers would go on asking for the shards of a table that was dropped.
	err = s.exec(ctx, `delete from ringside.reference_copy c
where not exists (select from pg_catalog.pg_class t where t.oid = c.tbl)`)
	if err != nil {
		return err
	}
	var existing, listed []string
	for _, state := range states {
		if state.Exists {
			existing = append(existing, state.Table)
		}
		if len(state.Listed) > 0 {
			listed = append(listed, state.Table)
		}
	}
	if err := w.forgetCopies(ctx, s, listed); err != nil {
		return err
	}
	for _, table := range existing {
		if err := w.alter(ctx, s, table, func(t *tableSession) error { return t.detachReference(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// detachReference takes no lock if the table has none of the triggers. It may then be one that was refused as unfit.
func (t *tableSession) detachReference(ctx context.Context) error {
	var attached bool
	err := t.conn.QueryRow(ctx, `select exists (select from pg_catalog.pg_trigger
where tgrelid = $1::oid and tgfoid = 'ringside.guard_reference()'::regprocedure)`, t.oid).Scan(&attached)
	if err != nil || !attached {
		return err
	}
	return t.briefly(ctx, t.whole(), blockAll, `select `+t.call("detach_reference"))
}

// forgetCopies takes tables out of a shard's ringside.reference_copy. Any but the home shard deletes their rows too.
func (w *TableWork) forgetCopies(ctx context.Context, s shardSession, tables []string) error {
	described, err := s.references(ctx, tables)
	if err != nil || len(tables) == 0 {
		return err
	}
	var script strings.Builder
	for _, t := range described {
		if t.Copy && !s.home {
			fmt.Fprintf(&script, `delete from %s; `, t.Name)
		}
		fmt.Fprintf(&script, `delete from ringside.reference_copy where tbl = %d::oid; `, t.OID)
	}
	if s.home {
		err = s.lockReferences(ctx, w.sharding(ctx, s.name).Waiting) // so that no writer goes by the former list
	} else {
		err = s.beginChanging(ctx, described)
	}
	if err != nil {
		return err
	}
	return s.exec(ctx, script.String()+`commit`)
}
