package txn

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/sidecar/topology"
)

// explainMissingParent returns a refusal in place of a shard's 23503, if another shard may have the row that it lacks.
// An older cluster keeps the error that its applications know.
func explainMissingParent(t *topology.Topology, schema *bind.Schema, pg *pgconn.PgError) *pgconn.PgError {
	// Only the message tells that a row is still referred to, which is true for the whole cluster. In another language
	// that is refused too.
	referred := strings.HasPrefix(pg.Message, "update or delete")
	if referred || schema == nil || t.HomeOwnsAll() || t.Format() < topology.Format3 ||
		!schema.MayReferAcross(bind.Name{Schema: pg.SchemaName, Name: pg.TableName}, pg.ConstraintName) {
		return pg
	}
	cure := fmt.Sprintf("Give the row the shard key of the row that it refers to, or drop the foreign key. If its rows "+
		"always have the same shard key, run COMMENT ON CONSTRAINT %s ON %s IS 'ringside: local' to get 23503.",
		syntax.Quote(pg.ConstraintName), syntax.Quote(pg.SchemaName, pg.TableName))
	refusal := sqlerr.Refuse(sqlerr.NotSupported, cure,
		"foreign key %s of %s does not join the shard keys, so it cannot look for a row on other shards",
		pg.ConstraintName, pg.TableName)
	refusal.Detail, refusal.Where = pg.Detail, pg.Where
	return refusal
}
