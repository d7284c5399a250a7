// Package resultcache has the parts of cached SQL results that the SQL port shares with the connections to the cache
// servers. These are the Lookup that passes between the two, the format and encryption of an entry, and the Budget that
// bounds what is stored and for how long. The package does no I/O. docs/reference/caching.md says what users see.
//
// A token is a cache entry with a random value. It stands for something that results depend on, such as a table or one
// value of a keyed column, and a write invalidates it. A reader fetches the tokens of its statement before it asks the
// shard. It stores the result together with their values, which are called its stamps. The result is a hit while the
// tokens still have those values.
//
// So no writer has to find or delete a result, and a reader may store one at any time. A result that arrives after a
// write has outdated stamps, and is a miss.
package resultcache
