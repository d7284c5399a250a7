// Command rowcost measures cached rows through the Redis port, beside PostgreSQL alone. docs/design/benchmarks.md has
// the main results, and `make bench` runs all measures.
//
// The sides take turns on the same shard, round by round, and a figure is the median of the rounds' ratios. The shard
// counts its reads with pg_stat_statements. It has fsync on, because that is most of a write's time. The report marks
// each figure that is outside its bound, and --check makes that an error.
//
//   - herd has 2,000 clients of four sidecars read 20 uncached rows at once. The bound is 1.05 reads of each row from
//     the shard.
//   - hits has 99% of its reads hit. The shard may be asked for 1% as many rows as the clients read.
//   - misses has 32 clients read uncached rows, which the sidecar batches. The peer is pgbench -S -M prepared, with as
//     many connections as the sidecar has used. The bounds are twice its throughput for GET in pipelines of 16, and
//     three times for MGET of 100 keys. Two more figures give pgbench a connection for each core, and then pipelines
//     too.
//   - writes compares the median latency of 1 and of 4 clients with that of pgx, which runs the same statement prepared
//     and in autocommit. The "floor" is that statement, followed by the deletion of a plain key through the sidecar. No
//     sidecar could do less. The bound is 1.8 times the floor.
//
// The program reaches the sidecars only over the network.
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
