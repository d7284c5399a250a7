package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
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
	read := func(ctx context.Context, conn *pgx.Conn) error {
		var batch pgx.Batch
		// Planning and compiling the query would each take longer than running it.
		batch.Queue(`select pg_catalog.set_config('jit', 'off', true),
	pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', true)`)
		batch.Queue(fingerprintsSQL, tableNames(p.keyspaces())).QueryRow(func(row pgx.Row) error {
			return row.Scan(&byTable)
		})
		return conn.SendBatch(ctx, &batch).Close()
	}
	err = p.run(ctx, pgpool.Control, read)
	return byTable, err
}
