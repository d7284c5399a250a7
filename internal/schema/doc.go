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
// # Slow readings
//
// A reading runs on a goroutine of the Watcher, under no caller's deadline, and takes as long as the catalogs need
// (shard/origin/reading.go). A caller that gives up leaves it running. Watcher.Delays tells what waits for it.
//
// # How polls notice a change
//
// Each poll brings three stamps: the one of step 1, a smaller one for the upkeep of ringside's triggers, and one of the
// roles. A poller reads them anew only when its gate has changed (shard/origin/cataloggate.go). The gate is a prepared
// statement that names every relation as a regclass constant, so the server analyzes it again after DDL of any of them.
// It also has a sum over the other objects. It locks no table of the application, and is ended after 150 ms. Every 4 s,
// a scan adds the few changes that the gate cannot see.
//
// Behind a transaction pooler, or while the gate fails, a poller reads the stamps every 1.5 s, unless no transaction
// has ended. The WAL reader counts its own commits in ringside.watcher, so that it and such a poller can tell that the
// server is otherwise idle.
//
// A follower of relayed polls that has had no statement for 10 s leaves the reading to its next statement.
//
// # Shadowed names
//
// A server keeps a plan when a new object shadows one that the plan uses. So when a reading finds a name that has
// become ambiguous, the sidecar replaces its sessions. It also parses each prepared statement again before that runs.
//
// # Readings without a snapshot
//
// Three kinds of reading cannot use a snapshot. A migration reads its own uncommitted DDL. A check under a lock reads
// in the session that has the lock. Rights and search paths belong to a session. internal/lint/catalogs_test.go names
// the packages that query the system catalogs.
//
// # Invariants
//
//   - Refresh returns a snapshot that has all DDL which was committed before the call.
//   - Concurrent callers share one reading, and get the same pointer for as long as the catalogs stay the same.
//   - A reading ends when its shard is gone or silent, and with Watcher.Close. No caller can end it.
//   - ShadowedAt is set before the snapshot that has the shadowing object is returned.
//   - Only a subscriber's call causes a query. A change that a poll tells of causes none.
package schema
