package compat

import "testing"

// useFormat3 is the part of the tour that releases of earlier formats do not offer. It follows useFormat2.
func (r *tour) useFormat3(t *testing.T) {
	result := newCachedResult(t, r.cluster)
	r.post(t, "/tables/cache", `{"tables":["notices"],"near":"5ms","dry_run":false}`)
	r.await(t, "table")
	result.awaitHit(t, r.sidecar)
	r.read(t, "/tables")
	r.read(t, "/statements")
	r.scrape(t)
	r.post(t, "/tables/uncache", `{"tables":["notices"],"dry_run":false}`)
	r.await(t, "table")

	for _, dsn := range r.cluster.shardDSNs {
		query(t, dsn, "alter table public.accounts add code int", "create unique index account_code on public.accounts (code)")
	}
	r.post(t, "/tables/unique", `{"index":"account_code","per_shard":true}`)
	r.post(t, "/moves/repair", `{}`)
	r.post(t, "/restore-point", `{"name":"tour"}`)
}
