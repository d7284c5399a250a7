package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/origin"
)

// TableChange names one change of a table.
type TableChange struct {
	Table  string // schema.name, unquoted; empty in work that no operator has asked for
	Column string // the shard key
	Home   string // the shard that has its rows
	Begun  uint64 // tells this change from others of the table
}

// ErrTableWorkTaken says that another sidecar is carrying out a change of a table.
var ErrTableWorkTaken = errors.New("another sidecar is changing a table")

// TableWork carries out a TableChange on all shards. It has a session on each, which holds origin.LockTableWork, and it
// changes nothing over any other session. So a sidecar that has lost a session cannot act on that shard, and one that
// has all sessions acts alone. Each method may be repeated, by any sidecar. After an error only Close may be called. It
// is for one goroutine.
type TableWork struct {
	TableChange
	mover  *Mover
	conns  map[string]*pgx.Conn
	others []string // the shards but Home
	// copies are the transactions in which Copy has brought rows to their owners.
	copies  map[string]pgx.Tx
	unwatch []func()
}

// keepAliveSQL makes the server end the session of a machine that has vanished, which would keep the lock for hours.
const keepAliveSQL = `set tcp_keepalives_idle = 15; set tcp_keepalives_interval = 5; set tcp_keepalives_count = 3;
set tcp_user_timeout = 30000`

// BeginTableWork opens the sessions. The error may be ErrTableWorkTaken.
func (m *Mover) BeginTableWork(ctx context.Context, c TableChange) (*TableWork, error) {
	return m.beginTableWork(ctx, c, m.deps.Ring().Shards, true)
}

// beginTableWork is BeginTableWork for the home shard and the given ones. If watched, the servers end the sessions
// when this sidecar freezes.
func (m *Mover) beginTableWork(ctx context.Context, c TableChange, shards []string, watched bool) (*TableWork, error) {
	w := &TableWork{TableChange: c, mover: m, conns: map[string]*pgx.Conn{}, copies: map[string]pgx.Tx{}}
	w.others = slices.DeleteFunc(slices.Clone(shards), func(name string) bool { return name == c.Home })
	for _, name := range append([]string{c.Home}, w.others...) { // the home shard's lock elects the sidecar
		if err := w.lock(ctx, name); err != nil {
			w.Close(ctx)
			return nil, err
		}
		if watched {
			w.unwatch = append(w.unwatch, m.watch(ctx, w.session(name)))
		}
	}
	return w, nil
}

// watch gives a session a watchdog, if the server has room for one. The session is of no use after unwatch.
func (m *Mover) watch(ctx context.Context, s shardSession) (unwatch func()) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	watchdog, err := pgpool.Watch(ctx, s.conn)
	if err != nil {
		m.log.Warn("a session has no watchdog, so it would keep its locks if this sidecar froze",
			"shard", s.name, "error", err)
		return func() {}
	}
	return watchdog.Close
}

func (w *TableWork) lock(ctx context.Context, name string) error {
	conn, err := w.mover.deps.access().dialOwned(ctx, name)
	if err != nil {
		return err
	}
	w.conns[name] = conn
	var got bool
	if _, err = conn.Exec(ctx, keepAliveSQL); err == nil {
		err = conn.QueryRow(ctx, `select pg_try_advisory_lock($1, 0)`, int32(origin.LockTableWork)).Scan(&got)
	}
	if err == nil && !got {
		return ErrTableWorkTaken
	}
	return onShardError(name, err)
}

// Close ends the sessions, which rolls back what Copy has brought and Commit has not committed.
func (w *TableWork) Close(ctx context.Context) {
	for _, conn := range w.conns {
		hangUp(ctx, conn)
	}
	for _, unwatch := range w.unwatch {
		unwatch()
	}
}

func onShardError(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("shard %s: %w", name, err)
}

// CheckTable changes nothing. Its error wraps a *TableError if a shard's table cannot be sharded by the column.
func (m *Mover) CheckTable(ctx context.Context, table, column string) error {
	for _, name := range m.deps.Ring().Shards {
		err := onShard(ctx, name, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := Sharding{Table: table, Column: column}.Check(ctx, conn)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Prepare gives the table its guard on all shards, and reports whether the home shard has rows that others own. Those
// rows take no writes from then on, so the indexes come first. The error wraps a *TableError if waiting cannot help.
func (w *TableWork) Prepare(ctx context.Context) (astray bool, err error) {
	distributes, err := w.distributesByIndex(ctx)
	if err != nil {
		return false, err
	}
	group, building := errgroup.WithContext(ctx)
	for name, conn := range w.conns {
		group.Go(func() error { return onShardError(name, w.prepareIndex(building, name, conn, distributes)) })
	}
	if err := group.Wait(); err != nil {
		return false, err
	}
	if err := w.awaitBeforeGuard(ctx); err != nil {
		return false, err
	}
	for _, name := range append(slices.Clone(w.others), w.Home) {
		if err := w.sharding(ctx, name).Guard(ctx, w.conns[name]); err != nil {
			return false, onShardError(name, err)
		}
	}
	if err := w.awaitShards(ctx, syncStandbys, append([]string{w.Home}, w.others...)...); err != nil {
		return false, err
	}
	if astray, err = w.anyAstray(ctx); err == nil && !astray {
		w.dropIndexes(ctx)
	}
	return astray, err
}

// distributesByIndex reports whether other shards own rows, and the home shard has too many to scan them.
func (w *TableWork) distributesByIndex(ctx context.Context) (large bool, err error) {
	if may, err := w.mayDistribute(ctx); !may {
		return false, err
	}
	err = w.conns[w.Home].QueryRow(ctx, `select `+isLargeSQL(shard.ResolveTableSQL("$1")), w.Table).Scan(&large)
	return large, onShardError(w.Home, err)
}

// prepareIndex builds the index if it is to stay, or a distribution needs it.
func (w *TableWork) prepareIndex(ctx context.Context, name string, conn *pgx.Conn, distributes bool) error {
	s := w.sharding(ctx, name)
	state, err := s.Check(ctx, conn)
	if err != nil || !distributes && !state.Stored && w.mover.deps.Ring().TransientIndexes {
		return err
	}
	return s.Index(ctx, conn)
}

func (w *TableWork) sharding(ctx context.Context, name string) Sharding {
	return Sharding{Table: w.Table, Column: w.Column, Waiting: func(what string) {
		if what != "" {
			what = fmt.Sprintf("shard %s: it waits for %s: end that transaction, or let it finish", name, what)
		}
		if w.Table != "" {
			w.mover.NoteWaiting(ctx, w.TableChange, what)
		} else if what != "" {
			w.mover.log.Warn("the copies of reference tables wait", "reason", what)
		}
	}}
}

// Detach takes the guard and the index off the table on all shards, the home shard first: its guard may be refusing
// writes.
func (w *TableWork) Detach(ctx context.Context) error {
	for _, name := range append([]string{w.Home}, w.others...) {
		if err := detachTable(ctx, w.conns[name], w.Table, w.sharding(ctx, name).Waiting); err != nil {
			return onShardError(name, err)
		}
	}
	return nil
}

// HomeView asks the home shard for its view.
func (w *TableWork) HomeView(ctx context.Context) (shard.View, error) {
	var epoch int64
	var phase int16
	err := w.conns[w.Home].QueryRow(ctx, `select epoch, phase from ringside.view`).Scan(&epoch, &phase)
	return shard.View{Epoch: uint64(epoch), Phase: shard.Phase(phase)}, onShardError(w.Home, err)
}

// NoteWaiting records for ListTables what a change waits for; empty: nothing. It is only for operators to read, so it
// reports no failure.
func (m *Mover) NoteWaiting(ctx context.Context, c TableChange, what string) {
	_ = onShard(ctx, c.Home, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `insert into ringside.table_change as c (tbl, begun, waiting) values ($1, $2, $3)
on conflict (tbl) do update set begun = $2, waiting = $3, copied = case when c.begun = $2 then c.copied else 0 end,
	to_copy = case when c.begun = $2 then c.to_copy else 0 end where c.begun <= $2`, c.Table, int64(c.Begun), what)
		return err
	})
}

// ListedTable is one of the application's tables on one shard. Partitions count as part of their root.
type ListedTable struct {
	Name    string // schema.name, unquoted
	Visible bool   // its name without the schema leads to it too
	Rows    int64  // as estimated
	Column  string // the shard key of its guard; empty: it has none
	Movable bool   // its guard is in order

	// Of its last change.
	Begun          int64
	Copied, ToCopy int64
	Waiting        string
}

var listTablesSQL = `select n.nspname || '.' || c.relname, c.oid is not distinct from ` + shard.ResolveTableSQL("c.relname") + `,
	(select coalesce(sum(greatest(l.reltuples, 0)), 0)::bigint from ringside.table_tree(c.oid) p(rel)
		join pg_catalog.pg_class l on l.oid = p.rel and l.relkind = 'r'),
	coalesce(s.shard_by::text, ''), coalesce(s.guarded and (not s.stored or s.indexed), false),
	coalesce(x.begun, 0), coalesce(x.copied, 0), coalesce(x.to_copy, 0), coalesce(x.waiting, '')
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
left join ringside.sharded_table s on s.tbl = c.oid
left join ringside.table_change x on x.tbl = n.nspname || '.' || c.relname
where c.oid >= 16384 and c.relkind in ('r', 'p') and not c.relispartition and c.relpersistence <> 't'
	and n.nspname not in ('pg_catalog', 'information_schema')
	and not (n.nspname = 'ringside' and c.relname = any (` + shard.OwnRelationsSQL + `))`

// ListTables returns a shard's tables by name.
func (m *Mover) ListTables(ctx context.Context, name string) (map[string]ListedTable, error) {
	byName := map[string]ListedTable{}
	err := onShard(ctx, name, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, listTablesSQL) // CollectRows returns the error
		all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[ListedTable])
		for _, t := range all {
			byName[t.Name] = t
		}
		return err
	})
	return byName, err
}
