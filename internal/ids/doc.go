// Package ids hands out the values of sequences for rows of sharded tables.
// docs/reference/sql.md#ids says what clients see.
//
// Every value comes from the home shard's own sequence. So it is unique among all sidecars, the clients that call
// nextval and those that write to the home shard directly, and the sequence is still right when all rows are back in
// one database.
//
// Each draw is a writing transaction on the home shard, so a sequence in steady demand is drawn in blocks. A block is
// half of the last second's demand and lasts a second, which bounds the values that are lost, and how long a setval
// that the sidecar does not see goes unheeded.
package ids
