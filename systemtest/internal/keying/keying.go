package keying

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// Set gives cached tables, named as schema.table, keyed columns as the sidecars do by the traffic. dsn is that of
// the catalog. It does not wait for the sidecars, which may choose anew later.
func Set(t testing.TB, dsn string, keyings map[string]enrolment.Keying) (epoch uint64) {
	t.Helper()
	epoch, err := TrySet(t.Context(), dsn, keyings)
	rig.Must(t, err)
	return epoch
}

// TrySet is Set for a test in which the catalog may be down.
func TrySet(ctx context.Context, dsn string, keyings map[string]enrolment.Keying) (epoch uint64, _ error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	tx, err := conn.Begin(ctx)
	if err != nil {
		return 0, err
	}
	var encoded []byte
	err = tx.QueryRow(ctx, `select topology from ringside.catalog for update`).Scan(&encoded)
	if err != nil {
		return 0, err
	}
	current, err := topology.Decode(encoded)
	if err != nil {
		return 0, err
	}

	c := current.Content()
	c.Epoch++
	c.Results.Since = c.Epoch
	for name, keying := range keyings {
		record := c.Results.Table(name)
		if record == nil {
			return 0, fmt.Errorf("%s is not a cached table", name)
		}
		record.SetKeying(keying)
	}
	next, err := topology.New(c)
	if err != nil {
		return 0, err
	}
	_, err = tx.Exec(ctx, `update ringside.catalog set epoch = $1, digest = $2, topology = $3, changed_at = now()`,
		int64(next.Epoch), next.Digest().String(), next.Encode())
	if err != nil {
		return 0, err
	}
	return next.Epoch, tx.Commit(ctx)
}
