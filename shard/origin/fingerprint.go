package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/schema"
	"ringside/shard"
)

var fingerprintsSQL = `select coalesce(pg_catalog.json_object_agg(r.name, r.fingerprint), '{}')
from (` + shard.RelationsSQL() + `) r`

// Fingerprints returns, by Keyspace.Table, a text that changes with each committed migration that may change how the
// table's rows read. It leaves out the tables that the named shard lacks, and waits for no lock on a table.
func (f *Fleet) Fingerprints(ctx context.Context, name string) (byTable map[string]string, err error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	err = p.watcher.Track(name, schema.ForSQLPort, func() error {
		return p.read(ctx, genericPlan, func(batch *pgx.Batch) { // planning the query would take longer than running it
			batch.Queue(fingerprintsSQL, tableNames(p.keyspaces())).QueryRow(func(row pgx.Row) error {
				return row.Scan(&byTable)
			})
		})
	})
	return byTable, err
}
