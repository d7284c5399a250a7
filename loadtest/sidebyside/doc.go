// Command sidebyside measures the Redis port beside twemproxy, in front of the same three Redis servers.
// docs/design/benchmarks.md has the main results, and `make bench` runs all measures.
//
// The proxies take turns, round by round, so that other work on the machine affects both. A figure is the median of the
// rounds' ratios, and is printed with the lowest and the highest. CPU time is that of the proxy's process alone. The
// report marks each figure that is outside its bound, and --check makes that an error. With --before, the peer is
// another ringside binary.
//
// twemproxy runs at its best settings, which the report prints. They are murmur hashing, one connection to each server,
// no automatic ejection, and -v 4, because the default log level doubles its CPU time. Each measure tries four buffer
// sizes and takes the best (rival.go). On loopback, ringside selects Reno congestion control, while twemproxy keeps the
// system's.
//
// # Plain keys and rows
//
//   - get1, get16, set1 and set16 run redis-benchmark with 50 clients, 10,000 keys and values of 100 bytes. The number
//     is the depth of the pipeline. The bounds for GET are 0.85 and 0.45 of twemproxy's CPU time.
//   - rows compares a hit on a cached row with a plain GET. The bound is 1.2 times the CPU time.
//   - whole compares GET in a whole database with GET in a spread database of one server. The bound is 1.1.
//   - tls compares TLS to the cache servers with TCP.
//   - mget reads 10,000 keys at once. The bounds are 2.5 times the time on one Redis, and 12 times that of 1,000 keys.
//   - large reads values of 1 MiB.
//   - idle connects 10,000 clients to a new proxy. The bound is 2 KiB of resident memory for each.
//   - allocations counts the allocations for a request, of which there must be none.
//   - rest-caches and rest-shards measure the CPU time of four sidecars without clients, beside those of --before.
//
// # The near cache
//
// The measures named near use two clusters, each with one sidecar, three cache servers and one shard. In one, a
// keyspace and a prefix are near, with a lease of 5 ms. In the other, which the report calls "near off", nothing is.
// twemproxy remains a peer under --before.
//
// The load is 50 clients on one thread, which check every byte of every reply (checker.go). The report gives the share
// of the time in which that thread is busy. If that is near 1, the thread limits the throughput. In a round of
// near-reads or near-others, each side has 8 turns of 100 ms.
//
//   - near-reads reads 1,000 rows of about 110 bytes at random. A bare Redis and twemproxy serve the same keys and
//     values. The bounds are 0.95 of Redis's throughput and 1.6 times twemproxy's, or 1.2 times Redis's in pipelines.
//     The cache servers may get 3 commands for 100 reads, lease renewals and probes included.
//   - near-key has all clients read one row. Its server may get 500 commands a second for each event loop, which renews
//     its lease up to twice per lease, however many reads there are.
//   - near-writes has one client write to the two sidecars alternately. A near write may take the lease and 1 ms
//     longer.
//   - near-others reads and writes keys that are not near. The bound is 3% of the throughput and of the CPU time. A key
//     that begins with the same byte as a near one takes a slower path.
//   - near-memory has a sidecar with a near_memory of 8 MiB read 80 MiB of plain values, and the 1,000 rows in between.
//     The near cache must stay within that memory, and 97% of the reads of rows must be near hits.
//
// The program reaches the proxies only over the network, and imports none of the serving code. So it cannot share a
// mistake with that code, and --ringside can name any build.
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
