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
package rows
