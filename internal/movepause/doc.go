// Package movepause keeps short SQL transactions out of a move's cut-over, which would fail them with 40001.
//
// Before the freeze the mover's Pause sends an Order to the Gate of each event loop of each sidecar. Transactions that
// have used the moving rows go on, and the mover waits for their end. Other transactions wait before their first use of
// those rows, until their sidecar has the new shard map. That alone can stall:
//
//  1. A updates a moving row. The pause begins.
//  2. B locks another row, and waits before a moving one.
//  3. A waits for B's lock, or for B's session.
//
// The mover then holds all new transactions back instead, and lets the open ones through.
//
// The mover waits up to about 2 s for the open transactions. A statement on several shards counts as using the moving
// rows, but a read in autocommit does not wait. If no new shard map comes, the pause ends 4 s plus move_cutover after
// the mover's last message. The command shard remove pauses the writes of reference tables in the same way.
//
// No promise rests on a pause. The shards still refuse a transaction that is too long, or whose sidecar has missed the
// order.
package movepause
