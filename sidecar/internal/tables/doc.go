// Package tables keeps the cluster's records of its tables (topology.Table) and the shards in step.
//
// A Registry records the table of each keyspace before the keyspace is served. A Reconciler carries out the changes
// that operators have recorded: sharding a table, which includes distributing its rows, making reference tables, and
// detaching either. It also gives a new shard its copies of the reference tables. A Follower changes the records of
// the tables that a migration has dropped or renamed. A Supplier adds the triggers and grants that the SQL endpoint and
// the cascades of row writes need. A CacheSurvey says which tables' results can be cached, and a Tuner chooses
// their keyed columns and pauses.
//
// An Enroller caches the tables that are created or renamed after `table cache --all --follow`.
//
// # Invariants
//
//	T1  Requests are routed by the record, never by a sidecar's file, so all sidecars look for a row on one shard.
//	T2  A table and vnodes never move at the same time. Each side records its intent first, then looks for the other's.
//	T3  The guard on the home shard refuses writes of the rows that are being copied, so the copies stay exact.
//	T4  No shard commits copied rows until all have taken theirs and the record says topology.TableCommitting. Until then
//	    the change can be cancelled, and afterwards it only goes forward.
//	T5  No sidecar writes a row on its new owner while another can still read it from the home shard.
//	T6  The home shard deletes rows only after each of their owners has confirmed that it committed them.
//	T7  A table's kind is topology.ReferenceTable only after every shard has its copy, and the copies are deleted only
//	    after every sidecar has stopped acting by that kind.
//	T8  A migration ends a record only if no shard has the table and no keyspace names it, so no row gets out of reach.
//
// # Sharding a table
//
// The change is a step in the table's record in the topology. One sidecar carries it out, and holds a lock on every
// shard meanwhile.
//
//	step         home shard                  other shards               sidecars route to
//	preparing    index, guard                index, guard               the home shard
//	copying      guard rejects their rows    copy, compare; no commit   the home shard
//	committing                               commit                     the home shard
//	switching    flush                       flush                      the owners; writes wait
//	cleaning     delete their rows                                      the owners
//
// The index is built only if rows may have to move and the table is too large to scan. It is dropped at the end. A
// failure before committing cancels the change. Writes resume only when the home shard has finished the flush, because
// until then a sidecar may still read the old copies there.
//
// If the sidecar freezes during a change of a table, or during a comparison of reference tables, a watchdog session on
// each shard ends that work. An index build may still finish.
//
// # Report triggers
//
// With the SQL port, the table of every keyspace gets a report trigger. Without it, a keyspace's table gets one only if
// it has a foreign key with an ON DELETE action, if a trigger's function writes it by name, or if a cascade has reached
// it.
//
// The trigger ringside_report_replica_change fires for each row under session_replication_role = replica. Once a table
// has it, it stays until the table is uncached.
//
// # Choosing keyed columns
//
// Each sidecar counts a table's commits and hits. It also counts the reads, by the columns that restrict them. The WAL
// reader counts direct commits. The first sidecar's Tuner collects the counts every 2 to 10 s, and lets them decay by
// half in two minutes. A read counts for the one of its columns that has most distinct values in pg_stats.
//
//   - A column is keyed when the table has had commits in two rounds. Also, the table's misses and the column's reads
//     must each number 100, and be 2% of the table's reads.
//   - A column of a table that is written stops being keyed if it was dropped, has fewer than 4 values, or is not read
//     any more. It also gives way to a fifth column that has twice its reads. This happens within 5 minutes, or sooner
//     if the reads miss.
//   - The table's own token goes off when its hits are fewer than the commits times the cache servers, and are under 2%
//     of the reads.
//   - The token comes back when the reads that need it exceed the commits by that much. After a failed trial, it comes
//     back only 1 to 60 minutes later.
package tables
