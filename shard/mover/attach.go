package mover

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// tablePatience is how long Attach and DetachTable try for a table's lock. They report no progress, so they end with
// the name of the process that is in the way.
const tablePatience = time.Minute

// Attach shards a table on one shard by a stored column: see ringside.attach. The first call rewrites the table, and
// blocks its readers and writers for that long; ShardTable does not. A call after one that was killed waits for it.
func (m *Mover) Attach(ctx context.Context, name, table, shardBy string) error {
	return m.alter(ctx, name, table, func(t *tableSession) error {
		var stored bool
		if err := t.conn.QueryRow(ctx, `select `+t.call("has_column", "ringside_vnode")).Scan(&stored); err != nil {
			return err
		}
		var done bool
		err := t.conn.QueryRow(ctx, `select exists (select from ringside.sharded_table s
	where s.tbl = $1::oid and s.shard_by = $2 and s.stored and s.guarded and s.indexed
		and ringside.has_guard(s.tbl, ringside.key_columns(s.tbl)))`, t.oid, shardBy).Scan(&done)
		if err != nil || done {
			return err
		}
		if err := t.checkOwner(ctx); err != nil {
			return err
		}
		mode := blockAll
		if stored {
			mode = blockWrites
		}
		return t.briefly(ctx, t.whole(), mode, `select `+t.call("attach", shardBy))
	})
}

// DetachTable takes the guard and the vnode index off a table on one shard, and the column ringside_vnode if it has
// one that nothing else depends on. No row is changed. It may be repeated, and succeeds for a table that is gone.
func (m *Mover) DetachTable(ctx context.Context, shard, table string) error {
	return onShard(ctx, shard, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		return detachTable(ctx, conn, table, nil)
	})
}

// detachTable is DetachTable on a session. See Sharding.Waiting.
func detachTable(ctx context.Context, conn *pgx.Conn, table string, waiting func(string)) error {
	err := alterTable(ctx, conn, table, waiting, func(t *tableSession) error {
		t.patience = tablePatience
		var left bool
		err := t.conn.QueryRow(ctx, `select exists (select from ringside.table_tree($1::oid) p(rel)
	where exists (select from ringside.vnode_indexes(p.rel) i where i.own) or exists (
		select from pg_catalog.pg_trigger g
		where g.tgrelid = p.rel and `+shard.GuardTriggerSQL+`))
	or ringside.stored_from($1::oid) is not null`, t.oid).Scan(&left)
		if err != nil || !left {
			return err
		}
		if err := t.checkOwner(ctx); err != nil {
			return err
		}
		return t.briefly(ctx, t.whole(), blockAll, `select `+t.call("detach"))
	})
	if missing, ok := errors.AsType[*TableError](err); ok && missing.Missing {
		return nil
	}
	return err
}

func (m *Mover) alter(ctx context.Context, shard, table string, do func(t *tableSession) error) error {
	return onShard(ctx, shard, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		return alterTable(ctx, conn, table, nil, func(t *tableSession) error {
			t.patience = tablePatience
			return do(t)
		})
	})
}
