// Command overload measures what many sidecars do to shards that get more requests than they can serve.
// docs/design/benchmarks.md has the main results, and `make bench` runs all measures. The report marks each figure that
// is outside its bound, and --check makes that an error.
//
// Connections limit the shards here, and the machine's cores do not. Each row or statement takes 200 ms (--row-time for
// rows), as on a shard that waits for its disks. Each round measures the shards' capacity, with clients that always
// have a request waiting. The program then offers a multiple of that rate, whether or not the requests are served.
//
// The measure sql has a cluster of its own: 10 sidecars with 100 SQL clients each, and a query_wait of 3 s. Its budget
// of 20 connections leaves 9 to SQL, so the capacity is what 9 direct connections serve. Meanwhile Redis clients ask
// the same shard for 50 misses and 50 writes a second. At half of the capacity, 99% of the statements must be served.
// At five times the capacity, the bounds are:
//
//   - The throughput is at least 0.9 of the capacity, and each sidecar serves at least half of the mean.
//   - Each refusal comes within query_wait.
//   - 99% of the misses are served.
//
// The other measures share 40 sidecars and two shards, each with a budget of 40. Half of their requests are writes of
// rows, and half are misses. All sidecars but the first run in this process, unless --processes is given.
//
//   - load offers twice and five times the capacity. The bounds are 0.9 of the capacity, refusals within 1 s, twice the
//     memory, and recovery within 3 s.
//   - pause stalls each shard for 5 s. The other shard's p99 may double, and so may its share of refusals. Recovery may
//     take 3 s. If the stalled shard holds ringside's catalog, the other one can refuse more, because a new connection
//     needs a permit from the catalog. A catalog on a server of its own avoids that.
//   - sessions checks that a shard's sessions stay within the budget, also during restarts.
//   - pooler restarts all sidecars behind a PgBouncer in transaction mode, with 8 server connections for each shard. At
//     half of the capacity, 99% of the requests must be served.
//
// The program reaches the sidecars only over the network.
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
