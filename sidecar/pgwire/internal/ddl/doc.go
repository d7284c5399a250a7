// Package ddl runs the DDL of a SQL client on all shards, and then brings the routing and the caches of all sidecars up
// to date with it.
//
// # Types
//
//	Change      all DDL of one transaction; it has the DDL reviewed before the commit, and publishes it afterwards
//	Definition  one statement with DDL, which runs on the home shard and then on the others (spread.go, servers.go)
//	review      the part of a Change that validates the resulting tables before the commit (review.go)
//	newTables   the part of a review that shards a table which gets a foreign key to a sharded table (newtables.go)
//	deferral    the part of a Change that spares DDL on home tables the review and all catalog reads (deferral.go)
//	Audits      the audits of one transaction's statements (audit.go, failedcode.go, lockaudit.go)
//	Fences      the fences in force on one event loop; Routed is what they know of one transaction (fences.go)
//	Env         what a call is given of its transaction and of the sidecar (env.go)
//
// Package txn keeps a Change, an Audits and a Routed in each transaction. Everything belongs to the event loop, and is
// called by the client's task unless noted.
//
// # The steps of a migration
//
//  1. Before each statement, Change.Follow notes whether it is DDL.
//  2. Change.Define returns the Definition of a DDL statement. Its RunAtHome and Spread run it on the shards.
//  3. Change.BeforeCommit reviews the result, and sets a fence if the DDL changes how statements are routed.
//  4. Change.AfterEnd invalidates cached results, has all sidecars reload their schemas and lift the fence, and
//     invalidates cached rows.
//
// # Terms
//
//   - A migration is a transaction that has run DDL.
//   - A schema is a sidecar's model of the system catalogs, by which it routes statements (bind.Schema). A
//     transaction's own schema includes its uncommitted DDL.
//   - Code is what a statement makes the server run: functions, triggers, rules, defaults and DO blocks.
//   - An audit asks a shard after a statement which tables its code has used, and whether that code has run DDL. The
//     shard compares its counters with a mark, which is a copy of them from before the statement.
//   - A fence stops, on all sidecars, the statements that contain certain words. The words are taken from the names of
//     the tables and functions that a migration is about to route differently. To stop means that open transactions
//     which have routed such a statement are aborted, and that new statements wait or get a retryable conflict.
//   - DDL is deferred if the sidecars may keep their schemas, and only note which names it has outdated.
//   - A table's guard checks that its rows belong on the shard. Having the guard makes a table sharded.
//   - A record is the topology's entry for a table.
//   - The catalog token is the cache entry on which all cached results depend (package tabletoken).
//
// # Invariants
//
//   - In a transaction, DDL that fails on one shard changes none. Outside one, the error names the changed shards.
//   - A migration commits only if its result breaks no rule of package check that the tables kept before.
//   - A migration shards a table only on all shards at once, and only if no row of it is on a wrong shard.
//   - No statement that was routed by the old schema runs under DDL that changes its route.
//   - P3: DDL is acknowledged only when no sidecar serves a row or a result from before it (cache.go, results.go).
//
// # Audits
//
// Code is audited where any use of certain tables would be wrong. Those are sharded tables under a function on the home
// shard, and home tables under a hinted call on another shard. The shard's counters are those of scans and changed
// rows. Locks would not show the use, since a block that catches an error releases them.
// If the code has DDL, two stamps of the system catalogs are compared too: one for what every shard needs, and one for
// home tables.
//
// # The review
//
// Before DDL commits, its own sessions describe each shard, and the sidecar's sessions describe the shards as
// committed. Only the findings that the migration adds count, so a migration can repair an old fault. Rows are searched
// only in a table that has newly become part of a sharded one, or whose shard key was replaced or rewritten.
//
// # Cached rows and results
//
// The fingerprints of the keyspaces' tables are compared around a client's DDL, to find the cached rows to flush. That
// includes DETACH PARTITION CONCURRENTLY, even if it fails halfway, renaming a schema or an enum's value, and DDL in
// DO. DDL in a function is noticed by the server's statistics, so track_counts must be on, as it is by default.
//
// Before DDL commits, the shard says whether any result can depend on it. Only then is the catalog token invalidated.
package ddl
