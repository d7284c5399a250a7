// Command fullcache changes a full cache under traffic, behind ringside and behind twemproxy. It reports what each
// change costs in hits, errors and wrong values. docs/design/benchmarks.md has the main results. `make bench` runs it
// for values of 100 B and of 1 kB. --keys, --rate, --only, --phases and --proxies make a run smaller.
//
// # The load and the changes
//
// Each proxy gets four allkeys-lru servers of its own, which hold at least 500,000 keys. Eight clients send 150,000
// requests a second over 5,000,000 keys, by Zipf's law with exponent 0.99 (load.go). They store what they miss. Of
// their requests, 2% are updates and 2% are deletions, but the 100 hottest keys are updated instead of deleted. The
// rate is fixed because Redis measures idle time in whole seconds, so that its choice of keys to evict depends on the
// rate.
//
// A fifth server is added, gets twice the weight, and is drained. Then one server is killed with SIGKILL, and returns
// empty once the others are warm.
//
// ringside runs on the configuration file that `ringside init` writes. twemproxy has the settings of
// loadtest/sidebyside, except that it ejects a server for 5 s at its first failure. It is restarted with each new list
// of servers. Its new process is ready before the old one ends, and clients never use both.
//
// # The figures
//
// A value is wrong if it was never written to its key, or if a later write or deletion was acknowledged before the read
// was sent (ledger.go).
//
// The hit ratio is that of the answered reads. "Lowest" is the worst sliding window of 50,000 reads, whose standard
// deviation is 0.2 points. "Before" and "after" are steady states: all servers evict, and the load has sent four
// requests for each key that they hold (trial.warm). A change's time is that of its command with --wait. The time of
// the kill ends with the last error, and that of the return ends when the server has its share again.
//
// # The bounds
//
// The program exits with status 1 in these cases:
//
//   - ringside gives a wrong value, or gives an error outside the kill.
//   - The add lowers the hit ratio by more than 2 points.
//   - The drain lowers it to more than 5 points below "after".
//
// Servers of a few megabytes lose hits to Redis's own overhead. Redis allocates 24 KiB for the latency histogram of
// each command that a hand-over is the first to use.
//
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
