// Command movecost measures what a move between two shards costs the clients that read and write meanwhile.
// docs/design/benchmarks.md has the main results, and `make bench` runs all measures. The report marks each figure that
// is outside its bound, and --check makes that an error.
//
// The measure "move" moves half of 100,000 rows under 4,000 requests a second, of which 5% are writes. Each round runs
// that load twice: during the move, and for as long again without one. A figure is the median of the rounds' ratios. As
// in `ringside loadtest`, latency counts from the time at which a request was due, and every value that is read is
// checked. The shards have fsync on. The p99 may double during the move, and no request may fail.
//
// The measure "rate" gives the move a --rate, under a lighter load. The rows that it copies in a second must be within
// 10% of that rate.
//
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
