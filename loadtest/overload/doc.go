// Command overload measures what a cluster of 40 sidecars does to two shards, each with a budget of 40 sessions, and says which of its figures are
// reached. `make bench` runs it.
//
// What limits the shards is not this machine's processors, which the sidecars and the generator of the load need too, but time: each row that is read or written
// takes as long as on a shard that waits for its disks (--row-time). What the shards can do is measured on the same machine, by the same generator and in the same
// round: by clients that always have something waiting, before and after. Then more is offered, whether it is served or not: half of it writes, half misses.
//
// The measure "sql" comes first, and has a cluster of its own: 10 sidecars with 100 SQL clients each, and a budget of
// 20. It offers half of what the sessions for SQL clients can do, and five times as much, beside cache misses.
//
// The measure "pooler" comes last. It starts all sidecars anew in this process, behind a PgBouncer in transaction mode
// with 8 server connections for each shard, finds what the shards can do through it, and offers half of that.
//
// Everything runs on 127.0.0.1 and is stopped, each process by its id, when the program ends. The first sidecar is a process
// of its own, the others run in this one, or are processes too (--processes); all are asked over the wire only.
package main
