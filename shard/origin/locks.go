package origin

import "ringside/internal/pgpool"

// Advisory locks on a shard, in PostgreSQL's two-integer key space so that they never meet an application's 64-bit keys. This is the
// one list of them; schema.sql repeats the numbers, and a test compares. All but LockSeat, LockTable and
// LockBarrier are transaction locks: a session lock would outlive its transaction behind a connection pooler.
//
// Only a writer of reference copies takes a 64-bit key, which begins with 0x5253 (ringside.await_references).
const (
	// LockGlobal, key 0: every writer holds it shared until its transaction ends. Whoever changes ringside.view holds it exclusively, but for Follow.
	LockGlobal = 0x52530001
	// LockStripe, key vnode mod LockStripes: the fence and the guard hold it shared, and a plain write does not. So it
	// keeps no writer out: the mover of every release holds LockGlobal exclusively to take a vnode from a shard.
	// A lock per vnode would be wrong: an UPDATE of many rows would fill the server's lock table and fail every other session.
	LockStripe = 0x52530002
	// LockSchema, key 0: held exclusively while the schema "ringside" is installed or upgraded. Key 1: while its
	// generated code is replaced (sql/18-generate.sql).
	LockSchema = 0x52530003
	// LockSeat, key from 1: held exclusively by a session of a sidecar for as long as it lives (see internal/pgpool);
	// it is not taken behind a pooler. Key 0: by a session that waits for one of those. 0x52530005 is the catalog's
	// (see package catalog).
	LockSeat = pgpool.LockSlot
	// LockReferences, key 0, on the home shard: held shared by each transaction that writes a reference table, and
	// exclusively by one that makes or compares their copies.
	LockReferences = 0x52530007
	// LockBarrier, key 0: held shared by the session of a SQL client that takes snapshots on several shards. Key 1: by
	// each branch of a commit on several shards (sql/47-barrier.sql).
	LockBarrier = 0x52530008
	// LockTable, key the table's oid: held exclusively by the direct session that shards, attaches or detaches a table.
	LockTable = 0x52530010
	// LockTableWork, key 0: held exclusively, on every shard, by the sidecar that carries out a change of a table.
	LockTableWork = 0x52530011
	// 0x52530020 to 0x52530028 belong to package pgpool, and 0x52530030 to sql/61-uniqueprobe.sql.

	// LockStripes is the number of stripes.
	LockStripes = 64
)
