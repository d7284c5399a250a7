// Package schemas keeps the bind.Schema by which the SQL endpoint routes: the watcher's snapshot of the home shard,
// joined with the topology's records of tables.
//
// # DDL through the SQL port
//
// DDL of home tables waits for no reading of the system catalogs, and needs no review. The schema stays in use, and
// notes which names it may be wrong about: those tables, and the views, functions and foreign keys that lead to them.
// With several shards, the other sidecars get these names before the DDL is acknowledged. A statement with such a name
// runs as one whose tables are unknown, if the home shard runs it as it is written. Otherwise it waits for a reading.
// The sidecar reads the catalogs when the DDL pauses, at most once a second.
//
// Whether DDL has the catalogs read at once depends on its kind:
//
//   - CREATE TABLE, DROP TABLE, indexes, comments, ANALYZE, and ALTER TABLE of columns and constraints do so if they
//     name or lead to a sharded or reference table. In a cluster with such tables, they also do so if they hide another
//     name, or drop an older object with CASCADE.
//   - Views, triggers, policies, rights, partitions, renaming a table, and all other DDL do so if there are several
//     shards or a sharded table. An event trigger may add any DDL, so with one the first kind counts as this kind.
//   - Functions, operators, domains and extensions always do so. So does DDL that leads to a function which changes a
//     setting.
//   - TRUNCATE never does.
//
// For sidecars of earlier releases, the first sidecar with the SQL port also records the home shard's stamp in
// ringside.home_catalog.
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
