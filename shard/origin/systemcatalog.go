package origin

import (
	"context"
	"encoding/json"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/cacheable"

	"github.com/jackc/pgx/v5"
)

// SystemCatalog describes the relations and functions of a shard's database, without temporary ones, as the JSON of a
// pgcatalog.Snapshot. The stamp is what CatalogStamp returns for as long as that description holds.
func (f *Fleet) SystemCatalog(ctx context.Context, name string) (stamp string, catalog []byte, err error) {
	err = f.readCatalogs(ctx, name, pgcatalog.ShardSQL, &stamp, &catalog)
	return stamp, catalog, err
}

// CatalogStamp returns a text that changes with every migration, at a fraction of the cost of SystemCatalog.
func (f *Fleet) CatalogStamp(ctx context.Context, name string) (stamp string, err error) {
	err = f.readCatalogs(ctx, name, pgcatalog.WholeStampSQL, &stamp)
	return stamp, err
}

// ReadCatalogs runs a query of a shard's catalogs that gives one bytea, with pg_catalog alone in the search path.
func (f *Fleet) ReadCatalogs(ctx context.Context, name, sql string) (value []byte, err error) {
	err = f.readCatalogs(ctx, name, sql, &value)
	return value, err
}

// ResultCatalog describes a shard's database as the JSON of a cacheable.Catalog. The stamp is as for SystemCatalog.
func (f *Fleet) ResultCatalog(ctx context.Context, name string) (stamp string, catalog []byte, err error) {
	var snapshot pgcatalog.Snapshot
	if err := f.readCatalogs(ctx, name, pgcatalog.ShardSQL, &stamp, &snapshot); err != nil {
		return "", nil, err
	}
	catalog, err = json.Marshal(cacheable.CatalogOf(snapshot))
	return stamp, catalog, err
}

// heldSession is a schema.Shards that reads in a session which its caller holds.
type heldSession struct {
	pool *pool
	conn *pgx.Conn
}

func (s heldSession) CatalogStamp(ctx context.Context, _ string) (stamp string, err error) {
	err = s.pool.queryCatalogs(ctx, s.conn, pgcatalog.WholeStampSQL, &stamp)
	return stamp, err
}

func (s heldSession) SystemCatalog(ctx context.Context, _ string) (stamp string, catalog []byte, err error) {
	err = s.pool.queryCatalogs(ctx, s.conn, pgcatalog.ShardSQL, &stamp, &catalog)
	return stamp, catalog, err
}

// ReadCatalogs lets a reading leave out the built-in objects, which are most of its time. A write may be waiting.
func (s heldSession) ReadCatalogs(ctx context.Context, _, sql string) (value []byte, err error) {
	err = s.pool.queryCatalogs(ctx, s.conn, sql, &value)
	return value, err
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
