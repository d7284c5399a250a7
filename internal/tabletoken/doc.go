// Package tabletoken names the version tokens on which cached SELECT results depend.
//
// A token is a cache entry that holds random bytes. There is one for each cached table, and one for the system
// catalogs. A result is valid while the tokens are those that its reader fetched before it asked the shard.
//
// To a writer a token is the entry of a row: it is poisoned, cleaned, and kept in outboxes and decisions like one. It
// differs in that all shards share it, and in that no flush changes its name.
package tabletoken
