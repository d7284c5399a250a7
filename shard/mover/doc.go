// Package mover carries out moves of vnodes between shards, online: it copies their rows, follows what changes meanwhile, and cuts over in a block of writes
// that is bounded. docs/design/architecture.md shows the steps.
//
// A move is written down in the catalog (package catalog), in parts that each go from one shard to another. Every sidecar runs a Mover; the one that holds the
// catalog's lease drives, and any other takes over. What really happened stands on the two shards, in ringside.part; what is done next is decided by
// shard.NextMoveStep from there, and whether a shard lets it by shard.MoveRow.After, in the transaction that holds the part's row.
//
// A part has at most 16,384 vnodes and about 250,000 rows. Pinning a shard key moves that one key by the same protocol.
// The route /moves also shows the bookkeeping between the steps, such as expect and enlist.
//
// A part gives its steps to types that own what they learn: a copier (copy.go), a comparer (compare.go), a cutOver
// (cutover.go) and a publication (release.go). They share the sessions (job.go), the description of the rows
// (selection.go) and a throttle. All copying and comparing, also of distributions and reference tables, is in
// rowset.go.
//
// # Invariants (promises P3 and P4)
//
//	I1  Every change on a shard is made in a transaction that holds the part's row, after MoveRow.After has agreed for this driver's token. A driver that was
//	    thought dead changes nothing. A session that replaces one that was lost waits for that row before anything is looked at: a commit may still be on its way.
//	I2  A page of rows and the note of how far copying is are one transaction on the destination. Pages and changes replace what is there, so that each may
//	    come twice, and in any order after the row was changed last.
//	I3  Changes are struck from the source's log by number, and only those that were applied: one with a lower number may still come, from a
//	    transaction that commits late. Those of the block of writes are not struck: thawed, the source has them applied again.
//	I4  The source is frozen and its capture switched on and off under the exclusive lock that every writer holds shared: nobody is inside. It stays
//	    frozen for Config.Block at most, else it is thawed and tried again later.
//	I5  Before the commit all rows were compared on both shards by count and a checksum that does not depend on their order: at leisure while
//	    writes went on, then one by one those that had changed since, and in the block what changed after that or was not found equal. Who has lost a session since
//	    compares all again: the server may be another one, without what was committed last.
//	I6  From before the freeze until nobody can be using the former map, both shards keep the view that they had (ringside.view.cutover): readers by
//	    the former map and writers by the new one, or by the source's word, use the same cached copies. The source is let go first. A driver that finds the source serving lets both views go before
//	    anything else: one before it may have died between them, and what waits for the ring must not hold the ring up.
//	I7  Transactions of the mover say so in the write-ahead log (cdc.MoverOrigin), so that nobody takes what they write for changes of rows.
//	I8  No row is in the source's outbox when it is frozen: whoever reads by the new map is not told by the source to keep away from a cached copy.
//	I9  The owner of a vnode has a row in ringside.override for each key of it that an override places, and no other; such keys do not go with the vnode. A key and
//	    its vnode are not in moves at the same time (KeyClaim of package shard).
//	I10 No table was altered on either shard between the beginning of that comparison and the freeze, and every table that must move is guarded by the
//	    column that its rows are looked up by (recheck.go).
//	I11 Rows are replaced or deleted only in the tables that the part began with (manifest.go).
//	I12 No row is deleted from a shard while a row that this shard serves refers to it by a foreign key
//	    (foreignkeys.go).
//	I13 No step rests on what another server can lose to a synchronous standby. No cut-over begins, and the source
//	    deletes no row, before the asynchronous standbys have what that rests on too (durable.go).
//	I14 No owner changes on a shard while a transaction holds the fence of its rest. The shard sees to that (rest.go).
//
// # The cut-over
//
// A cut-over begins only when the source's WAL has been read up to the start of the capture, and when I8 holds. So no
// invalidation of a moving row is pending. Package movepause keeps short SQL transactions out of the way.
//
// Writes pause for 5 round trips between the driver and the shards, or for 7 if rows have changed just before. They
// also wait until the source's standbys confirm. A cut-over delays ring changes on its two shards, so the writes of
// rows whose cache server fails just then wait too.
//
// # Failures
//
//   - A new driver undoes a cut-over that it finds half done. It also ends the COPY or cut-over of a frozen driver.
//   - If the destination fails during the commit, the moving rows stay unavailable until it reports the outcome.
//   - If an asynchronous standby of the destination is promoted without the commit, the source still has the rows as of
//     the cut-over (I13). The command move verify --repair handles this and similar cases.
//   - The plan searches only briefly for rows that a foreign key joins across shard keys. A pair that it misses, or
//     that is written during the move, fails its part before the cut-over, and nothing is lost.
//   - A row that stays may come to refer to a moving parent after the last check. The source then keeps its copy of
//     that parent (I12), and move status names the row until the user corrects it. Once the parent is gone from a
//     shard, such a write fails.
//
// # Indexes
//
// A table has its vnode index only while rows move, and a small one never (indexer.go, dropindexes.go). No invariant
// rests on it.
//
// # Reference tables
//
//	R1  The home shard lists a shard in ringside.reference_copy only after that shard has committed its copy, and no
//	    reference table was written from before the rows were read until then. Writers reach every listed shard.
//	R2  A shard lists itself in its own ringside.reference_copy, in the transaction that brings its copy. Rows of a
//	    table that it does not list are the user's, and are neither replaced nor deleted.
//	R3  No part begins, and none is cut over, before both lists have its destination for every reference table.
//
// A shard takes all the reference tables of a command in one transaction, without firing triggers. The copies are
// compared before they are committed. The shard must have the same columns, order and keys as the home shard, and no
// row that the home shard lacks.
//
// A repair replaces only the rows that differ. It fails rather than delete a row to which a sharded row refers. The
// command move verify holds writers up only if checksums differ, while it takes a snapshot of both shards. After a
// migration has recreated a reference table, writes fail for some seconds, until the table has its triggers and copies
// again.
//
// # Pace
//
// Without a rate a part rests after each page for as long as requests suffer from it (throttle.go). A rate replaces
// that (pace.go). Either way it waits while a standby lags or requests queue, and every wait has a reason with a cure
// in the journal (reasons.go).
//
// Connections: of its own, one to each shard for each part under way, three parts at a time, four with a rate; text by
// COPY straight from one shard to the other, so any type of column will do. A part whose clean-up waits for a row
// lock gives its place and its connections up to the parts that have yet to begin. A new driver first resumes all parts
// that may hold views (places.go).
package mover
