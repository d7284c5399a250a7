package keying

import (
	"testing"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// Set gives cached tables, named as schema.table, keyed columns as the sidecars do by the traffic. dsn is that of
// the catalog. It does not wait for the sidecars, which may choose anew later.
func Set(t testing.TB, dsn string, keyings map[string]enrolment.Keying) (epoch uint64) {
	t.Helper()
	ctx, conn := t.Context(), rig.Connect(t, dsn)
	defer conn.Close(ctx)
	tx, err := conn.Begin(ctx)
	rig.Must(t, err)
	var encoded []byte
	rig.Must(t, tx.QueryRow(ctx, `select topology from ringside.catalog for update`).Scan(&encoded))
	current, err := topology.Decode(encoded)
	rig.Must(t, err)

	c := current.Content()
	c.Epoch++
	c.Results.Since = c.Epoch
	for name, keying := range keyings {
		record := c.Results.Table(name)
		if record == nil {
			t.Fatalf("%s is not a cached table", name)
		}
		record.SetKeying(keying)
	}
	next, err := topology.New(c)
	rig.Must(t, err)
	_, err = tx.Exec(ctx, `update ringside.catalog set epoch = $1, digest = $2, topology = $3, changed_at = now()`,
		int64(next.Epoch), next.Digest().String(), next.Encode())
	rig.Must(t, err)
	rig.Must(t, tx.Commit(ctx))
	return next.Epoch
}
