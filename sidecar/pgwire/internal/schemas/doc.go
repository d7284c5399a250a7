// Package schemas keeps the bind.Schema by which the SQL endpoint routes: the home shard's system catalogs, joined
// with the topology's records of tables.
//
// # Invariants
//
//   - A schema is handed out only for a topology with the records that it was built from. So the endpoint routes a
//     table exactly as the topology says, from the moment that it is published.
//   - The catalogs may be about a second old. A name that they lack is reported as unknown, and the caller reloads.
//     They are never from before the last Expire.
//   - A table that has the guard but no record is sharded, because moves take its rows along. That is a table that was
//     attached by SQL, or renamed.
//   - A cluster with one shard and no sharded table costs no query.
//
// It may import internal/sql/bind and sidecar/topology.
package schemas
