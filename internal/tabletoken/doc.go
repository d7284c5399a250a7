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
package tabletoken
