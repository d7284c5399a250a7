// Package schema owns what a sidecar knows of its shards' system catalogs. Its Watcher reads them, and publishes
// immutable snapshots. Routing, cached results and the checks of row writes derive their own views from those, and the
// upkeep of triggers follows its stamps.
//
// The polls of a shard bring its Stamps, whichever sidecar has made them. While those confirm a snapshot, a subscriber
// need not ask the shard. Otherwise it has the catalogs read, in up to three steps. Each runs only if the one before
// has found a change:
//
//  1. The stamp: a sum of the catalogs' row versions.
//  2. The application's objects.
//  3. The built-in objects and ringside's own, after a restart of the server or an upgrade of ringside.
//
// # Invariants
//
//   - Refresh returns a snapshot that has all DDL which was committed before the call.
//   - Concurrent callers share one reading, and get the same pointer for as long as the catalogs stay the same.
//   - ShadowedAt is set before the snapshot that has the shadowing object is returned.
//   - Only a subscriber's call causes a query. A change that a poll tells of causes none.
package schema
