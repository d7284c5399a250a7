package compat

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// useFormat4 is the part of the tour that releases of earlier formats do not offer: keyed columns, and the caching of
// later tables. It follows useFormat3.
func (r *tour) useFormat4(t *testing.T) {
	tables := r.cluster.cacheCounters(t, r.build, r.sidecar)
	load := startTraffic(t, r.sidecar, tables)
	awaitKeyed(t, r.sidecar, "scores")
	rig.Await(t, "a statement shows its keyed column", func() bool {
		r.read(t, "/statements")
		return r.fields["GET /statements .statements[].narrowed_by"]
	})
	load.stop()
	conn := rig.Connect(t, r.sidecar.DSN())
	rig.Await(t, "a statement shows why it is not cached", func() bool {
		_, err := conn.PgConn().Exec(t.Context(), "select n, clock_timestamp() from scores where id = 1").ReadAll()
		rig.Must(t, err)
		r.read(t, "/statements")
		return strings.Contains(r.sidecar.Page("/statements"), "clock_timestamp") &&
			r.fields["GET /statements .statements[].not_cached"]
	})
	rig.Must(t, conn.Close(t.Context()))

	r.post(t, "/tables/cache", `{"all":true,"follow":true,"dry_run":false}`)
	r.await(t, "table")
	r.post(t, "/tables/uncache", `{"tables":["notices"],"dry_run":false}`)
	r.await(t, "table")
	r.read(t, "/tables")
	r.scrape(t)
	r.post(t, "/tables/uncache", `{"all":true,"dry_run":false}`)
	r.await(t, "table")
}
