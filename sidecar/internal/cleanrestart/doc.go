// Package cleanrestart keeps a shard's cached rows and results across a clean restart of its database.
//
// Each incarnation of a database has a random token in the unlogged table ringside.incarnation
// (shard/origin/sql/31-restore.sql). Every recovery empties that table, so the token outlives only a clean stop. But it
// is also in each copy of the files that was made during that stop. Hence Keeper stores it on a cache server too, where
// it can be taken only once. Resumer takes it when the database has started again. If both are equal, the cache has
// nothing of any incarnation in between, and needs no flush. In every other case it is flushed.
//
// Until a flush is done, the shard's rows are read from the shard, whatever the setting invalidation says. A crash that
// the postmaster survives undoes only asynchronous commits. After such a crash, SQL clients may get a session before
// the poll that notices it.
//
// # Invariants, on which promise P3 rests
//
//	R1  Before the cache is used for a new incarnation, the former one's stored token is gone, or void by R3.
//	R2  A token is stored only in place of a lease that was set before the database was asked for it. So a token that
//	    was taken never comes back (Keeper.store).
//	R3  A token is void after any flush, also by a build that knows no tokens, and after any change of its cache server.
//	    The commit that keeps the cache checks that against the latest topology.
//	R4  That commit begins an epoch from the wall clock, as a flush does, though it flushes nothing.
//	R5  The cache is used again only when the WAL reader has handed out all that was written before the start. That also
//	    shows that the log goes on without a gap, which the token cannot show after pg_resetwal. A shard that has no WAL
//	    reader is flushed.
//	R6  A shard behind a transaction pooler is flushed.
//
// R1 tells a restart from files that were put back:
//
//  1. The database stops cleanly with token T, and its files are copied.
//  2. It starts. A sidecar replaces T there, takes T from the cache server, and keeps the cache. Or else it flushes.
//  3. Rows change, and are cached.
//  4. The copy is put back, and has T. On the cache server T is gone or void, so the cache is flushed.
//
// If no sidecar reaches the database in step 2, nothing is cached in step 3, and the cache is right for the copy. A
// token that was evicted, a cache server that does not answer, and a sidecar that dies half-way each cost a flush.
//
// R4 is for a flush that is lost with the catalog:
//
//  1. The database, which has the catalog too, stops in epoch 5 with token T, and its files are copied.
//  2. It starts. An older build flushes by epoch 6, caches changed rows under that number, and stops.
//  3. The copy is put back. A new sidecar knows only epoch 5, finds T, and keeps the entries from before step 1.
//  4. The sidecar of step 2 returns with epoch 6. Without R4 that is the latest, and its entries are served.
//
// A request that began before the stop may be answered by the next incarnation. Such an answer is not cached, since the
// sidecar notices the incarnation with its new session. R6 is for a sidecar that needs no new session:
//
//  1. The database stops cleanly with token T, is copied, and starts. A row changes.
//  2. A sidecar loads it through the pooler, and caches it. No poll has shown the new incarnation yet.
//  3. The copy is put back before any sidecar has taken T, and is taken for a restart.
package cleanrestart
