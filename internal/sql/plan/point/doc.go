// Package point answers a SELECT by key (syntax.Point) from a cached row. It is pure: no socket, no clock.
//
//	Choose       finds the keyspace that may have the row
//	Call.Key     reads the row's key from the literals and parameters
//	Describe     decides, from what a shard has said in a session of the client, whether the statement may be answered
//	Call.Check   decides the same for one execution
//	Call.Row     turns the row's JSON into a DataRow
//
// # Invariant
//
// An answer has the bytes that PostgreSQL would send for that row. Each step accepts only what it knows to be so, and
// the caller sends everything else to the shard. This is the reverse of package plan, which may accept a value that
// a server rejects: here no server sees the value. docs/reference/caching.md has the rules as users see them.
//
// For example, the shard answers for a numeric NaN or infinity in binary format, for years outside 1 to 9999, and for a
// key column that is a domain. It also answers for key literals such as '042', 42.0 and E'a'.
package point
