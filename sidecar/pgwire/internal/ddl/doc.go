// Package ddl carries the DDL of a SQL client to all shards, and from there into the routing and the caches of all
// sidecars.
//
//	Definition  repeats one statement on the other shards, after the home shard (spread.go, servers.go)
//	Audits      ask a shard which tables a statement's code has used, and whether it has run DDL (audit.go)
//	Change      is all DDL of one transaction: its review before the commit (review.go), and what follows its end
//	newTables   are those that a Change shards with their parents (newtables.go)
//	deferral    spares a Change of home tables the review, and all readings of the catalogs (deferral.go)
//	Fences      keep statements off what a Change is about to route differently (fences.go)
//
// # Invariants
//
//   - In a transaction, DDL that fails on one shard changes none. Outside one, the error names the changed shards.
//   - A migration commits only if its result breaks no rule of package check that the tables kept before.
//   - A migration shards a table only on all shards at once, and only if no row of it is on a wrong shard.
//   - No statement that was routed by the old schema runs under DDL that changes its route.
//   - P3: DDL is acknowledged only when no sidecar serves a row or a result from before it (cache.go, results.go).
//
// Everything belongs to the event loop, and is called by the client's task unless noted.
package ddl
