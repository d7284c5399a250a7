// Package schema owns what a sidecar knows of its shards' system catalogs. Its Watcher reads them, and publishes
// immutable snapshots. Routing, cached results and the checks of row writes derive their own views from those, and the
// upkeep of triggers follows its stamps.
//
// A reading has up to four steps. Each runs only if the one before has found a change:
//
//  1. Has any transaction ended, apart from ringside's heartbeats?
//  2. The stamp: a sum of the catalogs' row versions.
//  3. The application's objects.
//  4. The built-in objects and ringside's own, after a restart of the server or an upgrade of ringside.
//
// # Invariants
//
//   - Refresh returns a snapshot that has all DDL which was committed before the call.
//   - Concurrent callers share one reading, and get the same pointer for as long as the catalogs stay the same.
//   - ShadowedAt is set before the snapshot that has the shadowing object is returned.
//   - A shard that no subscriber asks about costs no query.
package schema
