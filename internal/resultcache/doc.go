// Package resultcache has what the SQL port and the connections to the cache servers share of cached results: the
// lookup that passes between them, the format of an entry, and the bounds on what is stored and for how long. It is
// pure.
//
// A result is stored with stamps: the values of the tokens that its reader fetched before it asked the shard. It is a
// hit while the tokens still have those values. So a result is never deleted, and may be stored at any time:
// one that comes late is a miss.
package resultcache
