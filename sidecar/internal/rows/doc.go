// Package rows is the row service that a sidecar's front ends call. It knows no wire protocol.
//
// Read (read.go) loads what the cache lacks, and fills the cache under a lease. Write (write.go) is the write protocol,
// for the written key and those that other keyspaces have for the row. CommitSQL (sqlcommit.go) is the same for a SQL
// client's transaction, whose keys the shard reports; commit.go has the steps that the two share. CommitBranches
// (twophase.go) is CommitSQL for several shards, and batch.go has what differs for many keys. Invalidate
// (invalidate.go) deletes the copies of rows that were changed by other means. Writers of near rows then wait for the
// lease (near.go). Package rowroute decides where a copy is and whether it may be served.
//
// Four background workers share the service's Backend: Follower invalidates what the write-ahead log reports, Outbox
// retries the invalidations that writers could not make, Resolver completes the two-phase commits that others have
// left, and Verifier compares cached rows with the shards.
//
// # Reads
//
// Misses are batched, and concurrent misses of one row share a load.
//
// # Writes
//
// Poison is the code's word for a write intent, and to clean is to delete the entry after the commit. write.go gives
// the reason for each step.
//
// A write that may cascade reads the shard's answers before it poisons, and poisons the reported keys too. So it takes
// two round trips instead of one. The statement of any other write checks that its table still has no such trigger. A
// write to a vnode that a cut-over has frozen waits for up to 500 ms, and then gets TRYAGAIN.
//
// A SQL transaction holds no lock of ringside's while it changes its rows, because its guard is deferred. Before
// COMMIT, one round trip fires the deferred triggers, takes the shard's shared lock and reads the view under it. If
// that view freezes a key, the transaction rolls back to a savepoint, which frees the lock, and waits. If the keys are
// not known, it commits and flushes the keyspace. It answers when no reader trusts the earlier view.
//
// A transaction with more than 4,096 keys is a batch. It and its poison get more time for each key. Its entries go to
// the cache servers in rounds, between which other commands pass. A batch uses no outbox: if its entries cannot be
// deleted, it flushes.
//
// # The outbox
//
// With consistency: bounded, a write that cannot reach its cache server adds the row to ringside.outbox. So does a
// committed write that fails to delete the entry. Sidecars bypass the cache for the vnodes of those rows. The writer
// holds no session while it waits for its acknowledgement (outbox.go).
//
// An outbox refuses no write. If it has more than 4,096 rows, and the oldest has waited for 20 s, a flush of the
// shard's cached rows replaces them (overflow.go).
//
// # Recovery of two-phase commits
//
// Every sidecar runs a Resolver, also one without the SQL port. It learns from the poll of a shard that a prepared
// transaction is a second old, and asks the deciding shard. So an orphan lasts for about a second plus half of view_ttl
// while both shards are up. A Resolver acts on a decision only when the deciding shard's synchronous standby has it.
//
// A decision is deleted once no shard has a prepared branch of it, its keys are invalidated, and the other shards'
// standbys have their commits. That needs no WAL reader, so it holds with invalidation: off. The command shard remove
// refuses a shard that an unfinished commit needs, as far as the shards that answer can tell.
package rows
