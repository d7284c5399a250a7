package mover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog/fetch"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/cdc"
)

// This file distributes a table: it brings the rows on the home shard to the shards that own them. Unlike a move it
// needs no log of changes, because the home shard's guard refuses every write of those rows. Each owner takes its rows
// in one transaction, so that a distribution which fails leaves nothing behind, whatever other rows the owner has.

const (
	// distributionPage is about how many rows one statement handles.
	distributionPage = 10_000
	// maxPageVnodes keeps the list in a statement short enough for the planner.
	maxPageVnodes = 2048
)

// beginDistributionSQL marks a transaction as the mover's. An owner's transaction idles while the others take a page.
const beginDistributionSQL = `begin isolation level read committed; set local enable_seqscan = off;
set local idle_in_transaction_session_timeout = '5min';
select set_config('ringside.mover', 'on', true), pg_logical_emit_message(true, '` + cdc.MoverOrigin + `', '')`

// portion is some of the home shard's rows that one other shard owns.
type portion struct {
	owner string
	rows  scope
}

// portions divides the rows that the home shard does not own, by the given number of vnodes. It alternates between the
// owners, so that none of their transactions idles for long.
func portions(r Ring, home string, vnodes int) []portion {
	var all []portion
	keys := slices.Sorted(maps.Keys(r.Overrides))
	for first := 0; first < ring.Vnodes; first += vnodes {
		byOwner := map[string][]uint16{}
		for v := first; v < min(first+vnodes, ring.Vnodes); v++ {
			if owner := r.owner(uint16(v)); owner != home && owner != "" {
				byOwner[owner] = append(byOwner[owner], uint16(v))
			}
		}
		for _, owner := range slices.Sorted(maps.Keys(byOwner)) {
			all = append(all, portion{owner, scope{vnodes: byOwner[owner], without: keys}})
		}
	}
	hasher := ring.NewHasher()
	for _, key := range keys {
		if owner := r.Overrides[key]; owner != home {
			all = append(all, portion{owner, scope{vnodes: []uint16{hasher.Vnode([]byte(key))}, key: key}})
		}
	}
	return all
}

// source describes the table on the home shard, and divides the rows that others own.
func (w *TableWork) source(ctx context.Context) (*table, []portion, error) {
	t, err := w.table(ctx, w.Home)
	if err != nil {
		return nil, nil, err
	}
	vnodes := min(max(distributionPage*ring.Vnodes/max(t.Rows, 1), 1), maxPageVnodes)
	if t.scanned() { // each portion reads all rows
		vnodes = ring.Vnodes
	}
	return t, portions(w.mover.deps.Ring(), w.Home, int(vnodes)), nil
}

// table describes the table on one shard.
func (w *TableWork) table(ctx context.Context, name string) (*table, error) {
	db, err := fetch.Definitions(ctx, w.conns[name], fetch.Parts{Guards: true, Only: []string{w.Table}})
	if err != nil {
		return nil, onShardError(name, err)
	}
	def := db.Find(w.Table)
	if def == nil || !def.HasGuard || def.Guard == nil {
		return nil, w.gone(name)
	}
	return new(newTable(def)), nil
}

// requireIndexes builds the indexes that the home shard and the given ones have lost since Prepare. The function that
// it returns fails once one is lost again, so that the step is repeated instead of scanning the table for each portion.
func (w *TableWork) requireIndexes(ctx context.Context, owners ...string) (intact func() error, err error) {
	var shards []shardTables
	for _, name := range append([]string{w.Home}, owners...) {
		t, err := w.table(ctx, name)
		if err != nil {
			return nil, err
		}
		shards = append(shards, shardTables{w.session(name), []table{*t}})
	}
	var indexes indexer
	missing, err := indexes.missing(ctx, shards...)
	for _, m := range missing {
		if err := m.build(ctx, w.sharding(ctx, m.on.name).Waiting); err != nil {
			return nil, onShardError(m.on.name, err)
		}
	}
	return func() error {
		missing, err := indexes.missing(ctx, shards...)
		if len(missing) > 0 {
			return fmt.Errorf("shard %s: table %s needs its index built again", missing[0].on.name, w.Table)
		}
		return err
	}, err
}

func (w *TableWork) describe(ctx context.Context, name string) (description, *table, error) {
	d, err := describeShard(ctx, w.conns[name], name, withoutCode)
	if err != nil {
		return d, nil, onShardError(name, err)
	}
	i := slices.IndexFunc(d.tables, func(t table) bool { return t.def.Plain() == w.Table })
	if i < 0 {
		return d, nil, w.gone(name)
	}
	return d, &d.tables[i], nil
}

func (w *TableWork) gone(name string) error {
	return onShardError(name, &TableError{Reason: fmt.Sprintf("table %s, or its guard, is gone", w.Table)})
}

// mayDistribute reports whether other shards own rows, and the home shard's table has a page that may hold one.
// A table that is gone counts too, so that the caller goes on to report it.
func (w *TableWork) mayDistribute(ctx context.Context) (may bool, err error) {
	if len(w.owners()) == 0 {
		return false, nil
	}
	sql := `select exists (select from ringside.table_tree(` + shard.ResolveTableSQL("$1") + `) t (rel)
where pg_catalog.pg_relation_size(t.rel) is distinct from 0)`
	err = w.conns[w.Home].QueryRow(ctx, sql, w.Table).Scan(&may)
	return may, onShardError(w.Home, err)
}

// anyAstray reports whether the home shard has a row that another shard owns.
func (w *TableWork) anyAstray(ctx context.Context) (astray bool, err error) {
	if may, err := w.mayDistribute(ctx); !may {
		return false, err
	}
	t, all, err := w.source(ctx)
	if err != nil {
		return false, err
	}
	err = pgx.BeginTxFunc(ctx, w.conns[w.Home], pgx.TxOptions{BeginQuery: beginDistributionSQL}, func(tx pgx.Tx) error {
		for _, p := range all {
			sql := fmt.Sprintf(`select exists (select from %s where %s)`, t.Name, p.rows.all(t))
			if err := tx.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&astray); err != nil || astray {
				return err
			}
		}
		return nil
	})
	return astray, onShardError(w.Home, err)
}

// Copy brings the rows to the owners that have not committed them, and leaves their transactions open for Commit. The
// error wraps a *TableError if waiting cannot help.
func (w *TableWork) Copy(ctx context.Context) error {
	indexesIntact, err := w.requireIndexes(ctx, w.owners()...)
	if err != nil {
		return err
	}
	t, all, err := w.source(ctx)
	if err != nil {
		return err
	}
	share := each.Sum(all, func(p portion) int { return len(p.rows.vnodes) })
	due, err := w.outstanding(ctx, all)
	if err != nil {
		return err
	}
	// The copies rest on the home shard's guard. An owner's standby that fails shows while the change can be cancelled.
	if err := w.awaitShards(ctx, allStandbys, append([]string{w.Home}, due...)...); err != nil {
		return err
	}
	for _, name := range due {
		if err := w.beginCopy(ctx, t, name); err != nil {
			return err
		}
	}
	var copied int64
	var noted time.Time
	for _, p := range all {
		if w.copies[p.owner] == nil {
			continue
		}
		if err := indexesIntact(); err != nil {
			return err
		}
		n, err := w.copyPortion(ctx, t, p)
		if err != nil {
			return err
		}
		if copied += n; time.Since(noted) >= reportEvery {
			noted = time.Now()
			if err := w.noteProgress(ctx, copied, max(copied, t.Rows*int64(share)/ring.Vnodes)); err != nil {
				return err
			}
		}
	}
	return w.noteProgress(ctx, copied, copied)
}

// outstanding lists the owners of portions that have not committed their rows.
func (w *TableWork) outstanding(ctx context.Context, all []portion) ([]string, error) {
	var due []string
	for _, name := range w.others {
		if !slices.ContainsFunc(all, func(p portion) bool { return p.owner == name }) {
			continue
		}
		var arrived bool
		const sql = `select exists (select from ringside.table_change where tbl = $1 and begun = $2 and arrived)`
		if err := w.conns[name].QueryRow(ctx, sql, w.Table, int64(w.Begun)).Scan(&arrived); err != nil {
			return nil, onShardError(name, err)
		}
		if !arrived {
			due = append(due, name)
		}
	}
	return due, nil
}

// beginCopy checks that the named shard can take the rows of t, and begins its transaction.
func (w *TableWork) beginCopy(ctx context.Context, t *table, name string) error {
	home, _, err := w.describe(ctx, w.Home)
	if err != nil {
		return err
	}
	other, there, err := w.describe(ctx, name)
	if err != nil {
		return err
	}
	var byShard shardReasons
	for _, d := range []description{home, other} {
		byShard.add(d.Name, check.Texts(d.findings(nil, nil), func(f check.Finding) bool {
			return f.Blocks() && f.Concerns(w.Table)
		}))
	}
	reasons := append(byShard.list(), differences(home, other, []table{*t})...)
	if len(reasons) > 0 {
		return &TableError{Reason: strings.Join(reasons, "; ")}
	}
	if err := w.checkSequences(ctx, t, there, name); err != nil {
		return err
	}
	if w.copies[name], err = w.begin(ctx, there, name); err != nil {
		return err
	}
	_, err = w.copies[name].Exec(ctx, `insert into ringside.table_change (tbl, begun, arrived) values ($1, $2, true)
on conflict (tbl) do update set begun = $2, arrived = true`, w.Table, int64(w.Begun))
	return onShardError(name, err)
}

// checkSequences refuses a distribution after which the named shard would give ids twice, as a move's plan does.
func (w *TableWork) checkSequences(ctx context.Context, t, there *table, name string) error {
	all := portions(w.mover.deps.Ring(), w.Home, ring.Vnodes)
	rows := all[slices.IndexFunc(all, func(p portion) bool { return p.owner == name })].rows
	r := route{from: w.conns[w.Home], to: w.conns[name], source: w.Home, destination: name, scope: &rows}
	found, err := r.judgeSequences(ctx, []table{*t}, []table{*there}, w.mover.deps)
	if err == nil && len(found.refused) > 0 {
		return &TableError{Reason: strings.Join(found.refused, "; ")}
	}
	return err
}

func (w *TableWork) begin(ctx context.Context, t *table, name string) (pgx.Tx, error) {
	sql := beginDistributionSQL
	if t.muted() {
		sql += "; " + mute
	}
	tx, err := w.conns[name].BeginTx(ctx, pgx.TxOptions{BeginQuery: sql})
	return tx, onShardError(name, err)
}

// copyPortion copies a portion, and compares what this transaction has written with the home shard's rows.
func (w *TableWork) copyPortion(ctx context.Context, t *table, p portion) (rows int64, err error) {
	home, tx, set := w.conns[w.Home], w.copies[p.owner], t.rowsWhere(p.rows.all(t))
	rows, _, err = set.copy(ctx, home, tx.Conn(), t.Name)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && isPermanent(pg.Code) {
		return 0, &TableError{Reason: strings.TrimSpace(fmt.Sprintf(
			"shard %s does not take a row of table %s: %s. %s", p.owner, t.Name, pg.Message, pg.Detail))}
	}
	if err != nil {
		return 0, fmt.Errorf("copying from shard %s to shard %s: %w", w.Home, p.owner, err)
	}
	sent, err := set.checksum(ctx, home)
	if err != nil {
		return 0, onShardError(w.Home, err)
	}
	got, err := t.rowsWhere(set.where+` and xmin = pg_catalog.pg_current_xact_id()::xid`).checksum(ctx, tx)
	if err != nil {
		return 0, onShardError(p.owner, err)
	}
	if sent != got {
		return 0, &TableError{Reason: fmt.Sprintf(
			"rows of table %s differ on shard %s from those on shard %s: find what bypasses the triggers", t.Name, p.owner, w.Home)}
	}
	return rows, nil
}

// isPermanent reports whether an SQLSTATE is of the classes for bad data, violated constraints, and missing objects or
// rights.
func isPermanent(code string) bool {
	return strings.HasPrefix(code, "22") || strings.HasPrefix(code, "23") || strings.HasPrefix(code, "42")
}

func (w *TableWork) noteProgress(ctx context.Context, copied, toCopy int64) error {
	_, err := w.conns[w.Home].Exec(ctx, `insert into ringside.table_change (tbl, begun, copied, to_copy) values ($1, $2, $3, $4)
on conflict (tbl) do update set begun = $2, copied = $3, to_copy = $4, waiting = ''`, w.Table, int64(w.Begun), copied, toCopy)
	return onShardError(w.Home, err)
}

// Commit makes every owner commit its rows. It copies them first if the transactions of Copy were lost.
func (w *TableWork) Commit(ctx context.Context) error {
	if err := w.awaitCatalog(ctx); err != nil {
		return err
	}
	if len(w.copies) == 0 {
		if err := w.Copy(ctx); err != nil {
			return err
		}
	}
	for name, tx := range w.copies {
		if err := tx.Commit(ctx); err != nil {
			return onShardError(name, err)
		}
	}
	clear(w.copies)
	return w.awaitShards(ctx, allStandbys, w.owners()...)
}

// owners lists the shards but Home that own rows.
func (w *TableWork) owners() []string {
	r := w.mover.deps.Ring()
	return slices.DeleteFunc(slices.Clone(w.others), func(name string) bool { return !r.ownsAny(name) })
}

// Clean deletes the rows that the home shard has given away, unless an owner has lost them since.
func (w *TableWork) Clean(ctx context.Context) error {
	err := w.deleteAstray(ctx)
	if gone, ok := errors.AsType[*TableError](err); ok {
		w.mover.log.Warn("rows that other shards own may remain on the home shard", "shard", w.Home, "reason", gone)
	} else if err != nil {
		return err
	}
	w.dropIndexes(ctx)
	return nil
}

func (w *TableWork) deleteAstray(ctx context.Context) error {
	if may, err := w.mayDistribute(ctx); !may {
		return err
	}
	indexesIntact, err := w.requireIndexes(ctx)
	if _, refused := errors.AsType[*TableError](err); refused { // the rows must go, however slowly
		indexesIntact, err = func() error { return nil }, nil
	}
	if err != nil {
		return err
	}
	astray, err := w.anyAstray(ctx)
	if err != nil || !astray {
		return err
	}
	t, all, err := w.source(ctx)
	if err != nil {
		return err
	}
	due, err := w.outstanding(ctx, all)
	if err != nil {
		return err
	}
	if len(due) > 0 {
		return fmt.Errorf("shard %s has lost the rows that it committed, as after the promotion of a lagging standby. "+
			"Shard %s keeps its copies until that shard is restored", due[0], w.Home)
	}
	if err := w.awaitShards(ctx, allStandbys, w.owners()...); err != nil {
		return err
	}
	if err := w.awaitCatalog(ctx); err != nil {
		return err
	}
	for _, p := range all {
		if err := indexesIntact(); err != nil {
			return err
		}
		tx, err := w.begin(ctx, t, w.Home)
		if err != nil {
			return err
		}
		if _, err = tx.Exec(ctx, fmt.Sprintf(`delete from %s where %s`, t.Name, p.rows.all(t))); err == nil {
			err = tx.Commit(ctx)
		}
		if err != nil {
			return onShardError(w.Home, err)
		}
	}
	return w.awaitShards(ctx, allStandbys, w.Home)
}
