// Package keycopy copies one key by value, in pieces, from one Redis server to another. It serves where DUMP and
// RESTORE do not: between versions, between Redis and Valkey, and for values too large for one reply. Both servers
// must know the commands of Redis 7.0.
//
// Stage builds the copy under a staging name. The caller renames it and sets the key's own TTL.
//
// # Invariants
//
//	K1  Stage only reads the source, and without MULTI, which a server that is out of memory refuses.
//	K2  The copy of a key that stands still is exact, except for what "Not kept" lists.
//	K3  The staged key always has a TTL: each piece is one transaction that ends with PEXPIRE.
//	K4  A staged key that expires or is evicted between pieces is an error, never a partial value.
//	K5  After an error, or when the key is absent or vanishes, Stage removes the staged key if it can.
//	K6  Stage ends under constant writes: the length that it reads first bounds the work. The copy may then be torn,
//	    and Stage need not notice; the caller must learn of changes by other means.
//	K7  A piece is about Options.PieceBytes, or one element if that is larger.
//
// K7 is firm for writes. Servers limit reads by count, not by bytes, so Stage derives each count from the previous
// reply: where large elements follow small ones, one reply may hold up to about 1024 large ones. A stream's groups
// and consumers come in one reply, and so does a hash or set in a compact encoding.
//
// # Round trips
//
// A small key takes three: type, read, write. A hash takes one more on a source that has field TTLs. A stream takes
// one more, and two for each group with pending entries.
//
// # Times
//
// Expiry times of hash fields and delivery times of pending entries are copied as Unix times, as RESTORE copies them,
// so the servers' clocks should agree. The destination drops a field whose time has passed by its clock, and lowers
// a delivery time that lies in its future.
//
// # Not kept
//
//   - Of any key: the encoding, the idle time and the access frequency.
//   - Of a consumer: seen-time and active-time, which no command sets.
//   - Of a group: an entries-read above the stream's entries-added, which Redis 8 lowers to that.
//   - Of a stream on Redis 8: the IDs and settings of idempotent producers (XADD IDMP, XCFGSET), and the order in which
//     XNACK released entries. In a group with released entries, other delivery times may be off by a round trip.
//
// # Permissions
//
// Beside the commands of each type, Stage needs TYPE on the source, and MULTI, EXEC, EXISTS, UNLINK and PEXPIRE on the
// destination. MEMORY USAGE and COMMAND INFO on the source only save round trips and errors; an ACL may deny them.
package keycopy
