// Package bootstrap is the start of a sidecar: it finds or makes the first topology, and sets the shards up.
//
// The first topology is the catalog's. While that cannot be asked, a substitute will do (fallback.go): the one saved by
// the last run, or else that of the shards or of a running sidecar. Such a sidecar is on probation until the catalog
// has answered, and then meets the refusals that its start has left out (confirm.go). Without a catalog, the first
// topology is the later of the saved one and the copy on the cache servers (package topologycopy). A new one is made
// from the configuration and from what the servers show, but never while a catalog cannot be asked. Sidecars that start
// together take turns.
//
// A server that is down, silent or refuses the login never ends the start, and neither does a keyspace that does not
// fit its table (promise P11). A sidecar without any topology waits, and Starter.Obstacle says why. These do end it,
// with an error that names the line of the configuration:
//
//   - a database that is a copy, another cluster's, another shard's, or of too old a PostgreSQL;
//   - a catalog whose topology this build cannot read, unless one is saved;
//   - a file from which no topology follows, such as one with two names for a cache server;
//   - a keyspace that the cluster's format has no place for.
//
// Sidecars take their turns by the leases rs:carry:ringside-start:N, on the first cache server of their configuration
// file. A sidecar refuses to start with an empty catalog and shards that carry a cluster id. A reload that adds a
// keyspace which does not fit its table is refused, and retried until the keyspace fits.
package bootstrap
