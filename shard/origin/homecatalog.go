package origin

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// This file keeps the table of sql/32-homecatalog.sql.

const (
	// recordHomeSQL writes nothing unless the row changes, so an idle shard writes no WAL. $2 is null on the home
	// shard.
	recordHomeSQL = `insert into ringside.home_catalog as h (stamp, described, own_stamp)
values ($1::text, $2::bytea, case when $2::bytea is not null then (` + pgcatalog.StampSQL + `) end)
on conflict (one) do update set stamp = excluded.stamp, described = excluded.described, own_stamp = excluded.own_stamp
where h.stamp <> excluded.stamp`

	confirmHomeSQL = `update ringside.home_catalog h set own_stamp = own.stamp
from (` + pgcatalog.StampSQL + `) own (stamp) where h.stamp = $1::text and h.own_stamp is distinct from own.stamp`

	copyOfHomeSQL = `select (select described from ringside.home_catalog where own_stamp = (` + pgcatalog.StampSQL + `))`
)

var errNoCopyOfHome = errors.New("it has no current copy of the home shard's catalogs")

// publishedStamp is the stamp in a shard's ringside.home_catalog, as the polls read it.
type publishedStamp struct {
	wanted atomic.Bool            // a sidecar without the SQL port does not ask
	last   atomic.Pointer[string] // nil: the shard lacks the table, or the role may not write it
}

// sql is the part of a poll whose value note takes. A shard may be in use before its schema is upgraded.
func (s *publishedStamp) sql() string {
	switch {
	case !s.wanted.Load():
		return `null::text`
	case s.last.Load() != nil:
		return `coalesce((select h.stamp from ringside.home_catalog h), '')`
	}
	return `case when has_table_privilege(to_regclass('ringside.home_catalog'), 'update') then '' end`
}

func (s *publishedStamp) note(stamp *string) { s.last.Store(stamp) }

// HomeCatalog is a fleet as the SQL port uses it to learn of migrations. It is safe for concurrent use.
type HomeCatalog struct{ Fleet *Fleet }

// Published returns the stamp that a shard has of the home shard's catalogs, as of its last poll. It is empty if there
// is none. ok is false if the shard cannot keep one, and until a poll that follows the first call.
func (h HomeCatalog) Published(name string) (stamp string, ok bool) {
	p, err := h.Fleet.pool(name)
	if err != nil {
		return "", false
	}
	published := &p.word.homeCatalog
	published.wanted.Store(true)
	if last := published.last.Load(); last != nil {
		return *last, true
	}
	return "", false
}

// Publish records a result of Fleet.SystemCatalog for the home shard. There, described is nil.
func (h HomeCatalog) Publish(ctx context.Context, name, stamp string, described []byte) error {
	return h.write(ctx, name, recordHomeSQL, stamp, described)
}

// Confirm records that a shard's copy is still current, whatever has changed in that shard's own catalogs.
func (h HomeCatalog) Confirm(ctx context.Context, name, stamp string) error {
	return h.write(ctx, name, confirmHomeSQL, stamp)
}

func (h HomeCatalog) write(ctx context.Context, name, sql string, args ...any) error {
	if err := h.Fleet.Down(name); err != nil {
		return err
	}
	return h.Fleet.Maintain(ctx, name, h.Fleet.cfg.WriteTimeout, func(ctx context.Context, tx pgx.Tx) error {
		var batch pgx.Batch
		batch.Queue(`set local jit = off`)
		batch.Queue(`set local search_path = pg_catalog, pg_temp`)
		batch.Queue(sql, args...)
		return tx.SendBatch(ctx, &batch).Close()
	})
}

// Copy returns the description that Publish has recorded on a shard, unless its catalogs have changed since the last
// Confirm.
func (h HomeCatalog) Copy(ctx context.Context, name string) (described []byte, err error) {
	if err = h.Fleet.readCatalogs(ctx, name, copyOfHomeSQL, &described); err == nil && described == nil {
		err = fmt.Errorf("shard %s: %w", name, errNoCopyOfHome)
	}
	return described, err
}
