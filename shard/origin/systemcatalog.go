package origin

import (
	"context"

	"ringside/internal/pgcatalog"

	"github.com/jackc/pgx/v5"
)

// SystemCatalog describes the relations and functions of a shard's database, without temporary ones, as the JSON of a
// pgcatalog.Snapshot. The stamp is what CatalogStamp returns for as long as that description holds.
func (f *Fleet) SystemCatalog(ctx context.Context, name string) (stamp string, catalog []byte, err error) {
	err = readStamped(ctx, f, name, pgcatalog.ShardSQL, &stamp, &catalog)
	return stamp, catalog, err
}

// CatalogStamp returns a text that changes with every migration, at a fraction of the cost of SystemCatalog.
func (f *Fleet) CatalogStamp(ctx context.Context, name string) (stamp string, err error) {
	err = readStamped(ctx, f, name, pgcatalog.StampSQL, &stamp)
	return stamp, err
}

// ReadCatalogs runs a query of a shard's catalogs that gives one bytea, with pg_catalog alone in the search path.
func (f *Fleet) ReadCatalogs(ctx context.Context, name, sql string) (value []byte, err error) {
	err = f.readCatalogs(ctx, name, sql, &value)
	return value, err
}

// readStamped is readCatalogs for a query whose first column is the stamp, which it notes for the quietChecks.
func readStamped(ctx context.Context, f *Fleet, name, sql string, stamp *string, more ...any) error {
	p, err := f.pool(name)
	if err == nil {
		err = f.readCatalogs(ctx, name, sql, append([]any{stamp}, more...)...)
	}
	if err == nil {
		p.lastStamp.Store(new(*stamp))
	}
	return err
}

func (f *Fleet) readCatalogs(ctx context.Context, name, sql string, into ...any) error {
	p, err := f.pool(name)
	if err == nil {
		err = p.sessions.Refusal() // a silent shard would keep the caller waiting
	}
	if err != nil {
		return err
	}
	return p.runAdmin(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return p.queryCatalogs(ctx, conn, sql, into...)
	})
}

func (p *pool) queryCatalogs(ctx context.Context, conn *pgx.Conn, sql string, into ...any) error {
	// A batch is one transaction. Compiling these queries would take longer than running them.
	var batch pgx.Batch
	batch.Queue(`select pg_catalog.set_config('statement_timeout', $1, true), pg_catalog.set_config('jit', 'off', true),
	pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)`, milliseconds(p.cfg.AdminTimeout))
	batch.Queue(sql).QueryRow(func(row pgx.Row) error { return row.Scan(into...) })
	return conn.SendBatch(ctx, &batch).Close()
}
