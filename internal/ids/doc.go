// Package ids hands out the values of sequences for rows of sharded tables.
// docs/reference/sql.md#ids says what clients see.
//
// Every value comes from the home shard's own sequence. So it is unique among all sidecars, the clients that call
// nextval and those that write to the home shard directly, and the sequence is still right when all rows are back in
// one database.
//
// A sequence with CACHE 1 gives a later request a higher value, through any sidecar: each request gets its values from
// an allocation that was sent after it arrived. An allocation is a writing transaction on the home shard, so the
// requests that wait for one sequence share the next one (draw.go).
//
// With a larger CACHE, the sequence's owner has given up that order. The sidecar then keeps a block of that size, as
// a session of PostgreSQL does. A block lasts a second, which bounds how long a change of the sequence that the sidecar
// does not see goes unheeded.
package ids
