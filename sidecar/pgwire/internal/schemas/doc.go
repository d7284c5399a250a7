// Package schemas keeps the bind.Schema by which the SQL endpoint routes: the watcher's snapshot of the home shard,
// joined with the topology's records of tables.
//
// # Invariants
//
//   - A schema is handed out only for a topology with the records that it was built from. So the endpoint routes a
//     table exactly as the topology says, from the moment that it is published.
//   - The catalogs may be about two seconds old. A name that they lack is reported as unknown, and the caller reloads.
//     They are never from before the last Expire.
//   - DDL that has passed a sidecar is in the schema, or else Lag names what it has outdated (lag.go). The catalogs are
//     then read when the DDL pauses, but no more often than for direct DDL.
//   - The catalogs are read when the polls tell of a change. Most idle sidecars only withhold their schema then, and
//     the next statement loads it.
//   - While the home shard is down, the last schema stays. A sidecar that has none yet takes the copy that another
//     shard keeps of it, unless that shard has been migrated since (publisher.go).
//   - A table that has the guard but no record is sharded, because moves take its rows along. That is a table that was
//     attached by SQL, or renamed.
//   - Another shard is described only if a statement runs code there, and its functions differ from the home shard's
//     (variants.go).
//   - A cluster with one shard and no sharded table costs no query.
package schemas
