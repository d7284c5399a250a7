// Package tabletoken names the version tokens on which cached SELECT results depend.
//
// A token is a cache entry that holds random bytes. A result is valid while the tokens are those that its reader
// fetched before it asked the shard. There are four kinds:
//
//	Catalog        ended by DDL
//	a table's own  ended by any write of the table
//	a value's      ended by a write of a row that had or has that value in a keyed column
//	a table's bulk ended by a write whose values are not reported; every reader of a value's token depends on it too
//
// From cluster format 4 on, all but those of values have an independent copy on every cache server.
//
// To a writer a token is the entry of a row: it is poisoned, cleaned, and kept in outboxes and decisions like one. It
// differs in that all shards share it, and in that no flush changes its name.
//
// # Where tokens and results live
//
// A result lives on the cache server of its first value, or else on that of its key. With the copies of format 4, a
// lookup asks only that server, and a server that is lost takes only its own results with it. The values come from the
// statement and never from its answer, so absent rows need no rule.
//
// # Rules
//
//   - A ring change never copies a token to its new server. Shards change their views at different times, so a copy
//     made for one shard would bring back what another's writer has deleted. While their views name different entries,
//     readers bypass the cache.
//   - Writers invalidate the copies on all servers that have vnodes, by the old ring and the new. They wait while the
//     view freezes any vnode.
//   - A server may come back with an old copy. That is harmless, because a result has its vnode's generation in its
//     name. Also, a snapshot of the system catalogs trusts no copy for a vnode that has arrived since the copy was
//     fetched.
//   - The command cluster upgrade is a flush. In its first phase, writers invalidate the entries of both formats.
//   - A token in a shard's outbox keeps all readers from it, and holds up every cut-over from that shard.
//   - Writers invalidate a token whenever its trigger fires, whatever topology they have. Readers use a table only if
//     their snapshot shows its triggers on every shard that they consult. That snapshot must have been read for the
//     present lists of cached tables and shards.
//   - Turning off a table, a keyed column or a table's own token takes two epochs, 2 x view_ttl apart. First the
//     readers stop, and then the triggers. The triggers' versions are in the results' keys, so no old result comes back
//     when the table is on again.
package tabletoken
