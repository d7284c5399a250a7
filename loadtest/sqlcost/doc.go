// Command sqlcost measures what the SQL endpoint costs beside PgBouncer, and says which of its bounds are met.
// docs/design/benchmarks.md has the results. `make bench` runs it.
//
// The proxies take turns, round by round. A figure is the median of the rounds' ratios.
//
// A cell (cells.go) compares the throughput of one workload in one layout of its tables. It has servers of its own, and
// PgBouncer's has nothing of ringside. With --baseline the peer is another ringside program in the same layout, which
// shows what a change costs. The cell then has no target.
//
// In the other measures both proxies stand in front of the same server (rig.go). The table that pgbench reads is
// sharded, so ringside routes each statement by its key and has the shard check its ownership.
//
// The measures of cached rows give that table a keyspace with sql_reads: cached, and read all its rows first. There the
// endpoint takes turns with PostgreSQL itself. The measures named near add near: 5ms.
//
// The measures named results enrol all tables for cached results (results.go). Their peer is PostgreSQL itself, or a
// second ringside that has no table enrolled. That of results-hit (hitcost.go) is the program of --baseline.
// results-quiet (quiet.go) sends few statements, and counts wake-ups too; its peers are PgBouncer and that program.
//
// The measures named busy start from `init --sql` (dropin.go), and leave it to ringside to key the tables. Three
// compare an application's load with PostgreSQL itself (busy.go, mixes.go), and one what commits cost (commits.go).
//
// The measures named standby give that cluster a standby, which runs its misses. Three compare what a load costs the
// primary with PostgreSQL alone (standby.go), and one what a failed standby costs a client (standbyfaults.go).
//
// The measures named capacity (capacity.go) and write (writes.go) give a cluster and an untouched server the same fixed
// work, and compare the servers' processor time (trial.go). So they need no free cores. --ringside chooses the build.
// The sequences of capacity-orm have CACHE 100. Those of capacity-orm-cache1 keep their ids in order, which costs the
// home shard a transaction for each insert.
//
// Everything runs on 127.0.0.1 and is stopped, each process by its id, when the program ends. The sidecar is asked over
// the wire only.
package main
