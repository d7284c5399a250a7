// Command scattercost measures statements across three shards through the SQL port. docs/design/benchmarks.md has the
// main results, and `make bench` runs all measures.
//
// One sidecar runs with invalidation: off. The tables have five columns, and are sharded by 500 tenants. --scale
// multiplies their numbers of rows. The SQL port and direct connections take turns, round by round, and a ratio is the
// median of the rounds' ratios. The report marks each figure that is outside its bound, and --check makes that an
// error.
//
// Memory is the peak resident size of the whole sidecar, which includes the pages of its binary. The program starts a
// new sidecar for each query whose memory it measures. Every measure checks the number of rows.
//
//   - aggregate computes count, sum, avg and max in 7 groups of 1,000,000 rows. The peer sends the same query to all
//     shards at once, and merges nothing. The bound is 1.3 times its time.
//   - page reads page 100, of 50 rows, in an order that has no index. The sidecar may grow by 8 MiB.
//   - copy loads 300,000 rows in the text format. One peer fills an unsharded table on one server. The other fills the
//     sharded table on all shards at once, from input that is already split. The bound is half of either rate.
//   - stream reads 10,000,000 rows once, unordered and ordered by an integer. A slow client then repeats both: it stops
//     for 5 s, and reads at most 500,000 rows a second. The bound is a peak of 64 MiB, whatever the number of rows.
//   - collated reads the same rows, ordered by a text with an ICU collation. It has the same bound.
//   - large sends lists from 10,000 elements up to the longest that is admitted, and a literal or gathered rows of 20
//     to 60 MiB. The bound is a peak of 512 MiB, whether the statement is answered or refused. A list of 100,000
//     elements may take 15 times as long as one of 10,000.
//   - consistent sends prepared reads by key, and of ten rows on two shards, while nothing commits. The peer is a second
//     sidecar with consistent_reads: false. The bound is 1.3 times the CPU time of its sessions on the shards.
//
// The program reaches the sidecar only over the network.
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
