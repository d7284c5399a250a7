package origin

import (
	"context"
	"encoding/json"

	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/cacheable"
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

// ReadForSQLPort is ReadCatalogs on behalf of the SQL port, which `ringside status` names if it has to wait long.
func (f *Fleet) ReadForSQLPort(ctx context.Context, name, sql string) (value []byte, err error) {
	err = f.cfg.watcher.Track(name, schema.ForSQLPort, func() error { return f.readCatalogs(ctx, name, sql, &value) })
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

func (f *Fleet) readCatalogs(ctx context.Context, name, sql string, into ...any) error {
	p, err := f.pool(name)
	if err == nil {
		err = p.sessions.Refusal() // a silent shard would keep the caller waiting
	}
	if err != nil {
		return err
	}
	return p.readRow(ctx, sql, into...)
}
