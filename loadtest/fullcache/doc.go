// Command fullcache changes a full cache under traffic, behind ringside and behind twemproxy, and reports what each
// change costs in hits, errors and wrong values. docs/design/benchmarks.md has the results. `make bench` runs it.
//
// Each proxy gets four allkeys-lru servers of its own and the same cache-aside load (load.go), in which every value is
// checked (ledger.go). A fifth server is added, gets twice the weight, and is drained. Then one server is killed, and
// returns empty. ringside runs from the file that `ringside init` writes. twemproxy is restarted with each new list of
// servers, and ejects a dead one by itself.
//
// The cache is brought to its steady state before and after each phase: see trial.warm. The load has a fixed rate,
// because Redis measures idle time in whole seconds, so that its choice of keys to evict depends on the rate.
//
// The program exits with status 1 if ringside misses a bound. Everything runs on 127.0.0.1 and is stopped, each process
// by its id, when the program ends.
package main
