package txn

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/topology"
)

// explainForeignKey returns the error that the client is to get for pg, a foreign key violation (23503) on shard. That
// is a retryable error if a migration has outdated the choice of that shard, a refusal if another shard may have the
// missing row (see explainMissingParent), and otherwise pg.
//
// A migration aborts the transactions that use what it changes, but not one whose COMMIT was already sent with its
// statement. That statement may then have run on the wrong shard:
//
//  1. An insert into a home table waits for the lock of a migration.
//  2. The migration gives the table a foreign key, shards it, and commits.
//  3. The insert runs on the home shard, which lacks its parent.
func (tx *Transaction) explainForeignKey(shard string, pg *pgconn.PgError) error {
	if tx.routed.Outdated() {
		return ddl.FencedOn(shard)
	}
	return explainMissingParent(tx.m.topology(), cmp.Or(tx.ddl.OwnSchema(), tx.schema), pg)
}

// explainMissingParent returns 0A000 in place of the foreign key violation pg if another shard may have the referenced
// row, and otherwise pg. A cluster below format 3 always gets pg, the error that its applications know.
func explainMissingParent(t *topology.Topology, schema *bind.Schema, pg *pgconn.PgError) *pgconn.PgError {
	// A violation because a row is still referenced is true for the whole cluster. Only the English message tells that
	// case apart, so under another language it is refused too.
	referred := strings.HasPrefix(pg.Message, "update or delete")
	if referred || schema == nil || t.HomeOwnsAll() || t.Format() < topology.Format3 {
		return pg
	}
	table := bind.Name{Schema: pg.SchemaName, Name: pg.TableName}
	if schema.RefersFromHome(table, pg.ConstraintName) {
		return sqlerr.Refuse(sqlerr.NotSupported,
			"A migration shards it if, before its first row, it has a primary key and a NOT NULL column with the shard "+
				"key of its parent. Otherwise run `ringside table shard`, or drop the foreign key.",
			"table %s is not sharded, so its foreign key %s cannot look for a row on other shards",
			pg.TableName, pg.ConstraintName)
	}
	if !schema.MayReferAcross(table, pg.ConstraintName) {
		return pg
	}
	fix := fmt.Sprintf("Give the row the shard key of the row that it refers to, or drop the foreign key. If its rows "+
		"always have the same shard key, run COMMENT ON CONSTRAINT %s ON %s IS 'ringside: local' to get 23503.",
		syntax.Quote(pg.ConstraintName), syntax.Quote(pg.SchemaName, pg.TableName))
	refusal := sqlerr.Refuse(sqlerr.NotSupported, fix,
		"foreign key %s of %s does not join the shard keys, so it cannot look for a row on other shards",
		pg.ConstraintName, pg.TableName)
	refusal.Detail = pg.Detail
	refusal.Where = pg.Where
	return refusal
}
