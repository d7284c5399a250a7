// Command sqlcost measures what the SQL endpoint costs beside PgBouncer, and says which of its bounds are met.
// docs/design/benchmarks.md has the results. `make bench` runs it.
//
// Both proxies stand in front of the same server and take turns, round by round. A figure is the median of the rounds'
// ratios. The table that pgbench reads is sharded, so ringside routes each statement by its key and has the shard check
// its ownership.
//
// The measures of cached rows give that table a keyspace with sql_reads: cached, and read all its rows first. There the
// endpoint takes turns with PostgreSQL itself. The measures named near add near: 5ms.
//
// Everything runs on 127.0.0.1 and is stopped, each process by its id, when the program ends. The sidecar is asked over
// the wire only.
package main
