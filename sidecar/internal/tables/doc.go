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
package tables
