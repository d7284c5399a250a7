// Command sqlcost measures the SQL port beside PgBouncer and beside PostgreSQL alone. docs/design/benchmarks.md has the
// main results, and `make bench` runs all measures.
//
// The two sides take turns, round by round, and a figure is the median of the rounds' ratios. A turn takes 2 s, times
// --scale. The report marks each figure that is outside its bound, and --check makes that an error. --profiles also
// writes a profile of the sidecar for each measure.
//
// PostgreSQL as a peer has nothing of ringside, the default wal_level, and a session for each client. PgBouncer runs in
// transaction mode, without a password check, logging or a check query. Each proxy may have 16 sessions on a server.
// PgBouncer 1.18 has no named prepared statements in that mode, so no load that is compared with it prepares any.
//
// The CPU time of "the sessions" is that of the clients' sessions on the server. That of "the whole server" adds
// ringside's own sessions, the WAL sender and the other processes. It omits a process that ends during a turn, such as
// an autovacuum worker.
//
// # Transactions beside PgBouncer
//
// A measure named LOAD-LAYOUT (cells.go) compares the throughput of 8 clients, on servers of its own. The loads are:
//
//   - tpcb: pgbench's default script at scale 8. pgbench_history has no primary key, so it is neither cached nor
//     sharded. Afterwards the balances must add up.
//   - readonly and readwrite: sysbench's oltp_read_only and oltp_read_write on 10,000 rows, with uniformly distributed
//     keys. Afterwards the table must have all its rows.
//   - scatter: SELECT by primary key from 10,000 rows that are sharded by another column. It has only the layout
//     sharded, and no bound.
//
// The layout plain has one shard and no keyspaces. The layout cached gives each table a keyspace with sql_reads:
// cached. The layout sharded has two shards and no keyspaces, and shards the tables of pgbench and sysbench by primary
// key. These are the lower bounds of the ratio:
//
//	           plain  cached  sharded
//	tpcb       0.85   0.45    0.4
//	readonly   0.9    0.95    0.5
//	readwrite  0.85   0.75    0.4
//
// With the suffix -1ms, a relay adds 1 ms to each round trip from either proxy to PostgreSQL or Redis. Its timers fire
// late, so the report also gives the mean delay. With --baseline, the peer is another ringside binary in the same
// layout, which shows what a change costs. Neither form has bounds.
//
// # SELECT by key
//
// The measures simple and extended put both proxies in front of the same server (rig.go), and run pgbench -S with 16
// clients. The table is sharded, so ringside routes each statement by its key and has the shard check its ownership.
// The sidecar's CPU time is bounded at 1.4 times PgBouncer's.
//
// The measure idle takes the growth of the sidecar's heap and stacks, after a collection, from 4,000 clients that have
// each run one statement. The bound is 4 KiB for a client. These clients use no TLS. With TLS, a client takes three
// goroutines and some tens of KiB.
//
// The measures cached-simple and cached-prepared give that table a keyspace with sql_reads: cached, and first read all
// its 100,000 rows. near-simple and near-prepared add near: 5ms. Their peer is PostgreSQL. The bounds are 1.5 times its
// throughput, and 99% of the answers from the cache.
//
// # Cached results
//
// The measures named results (results.go) cache all tables. Most use the schema of an issue tracker with 40 users, 12
// projects and 6,000 issues, which has the indexes that its statements can use.
//
//   - results-join reads the first 25 open issues of a project, by a join of three tables. The bound is 3 times
//     PostgreSQL's throughput. results-near adds --near 5ms, and has a bound of 5.
//   - results-misses runs a prepared join whose parameter never repeats. results-tpcb runs TPC-B once ringside has
//     paused its tables. The bound of both is 0.9 of the throughput of a sidecar without cached tables.
//   - results-pages sends 50 pages a second, of which 5% are edits. A page is 8 to 12 prepared statements, as an ORM
//     sends them. Both sides must give the same rows. The bounds are 70% hits, and half of PostgreSQL's CPU time.
//   - results-hit (hitcost.go) repeats one prepared statement, for results of 100 B to 50 kB. It takes the CPU time
//     under 8 clients and the latency of one. Both are bounded at 1.1 times those of the binary of --baseline.
//   - results-quiet (quiet.go) sends 200 statements a second at random intervals, so that each finds the proxy asleep.
//     The bounds for a hit are 1.85 times PgBouncer's CPU time, and 2.8 voluntary context switches.
//
// # Busy tables
//
// The measures named busy start from `init --sql` and `serve` with no further command (dropin.go), so ringside chooses
// the keyed columns itself. --verbose shows them, and the hits of each statement. In three measures (busy.go,
// mixes.go), 8 clients on two sidecars send about 1,000 prepared statements a second to one shard with four cache
// servers:
//
//   - busy-timeline has 500 users, chosen evenly, and 20,000 posts. Of its requests, 90% read a user's last ten posts
//     and 7% the followers. A feed, a single post and a new post have 1% each.
//   - busy-tenants has 200 tenants, chosen evenly, with 200 orders and 200 tickets each. Of its requests, 95% read one
//     of nine dashboard panels, and 5% write an order or a ticket. A write invalidates three of the tenant's panels.
//   - busy-wiki has 1,000 pages, chosen by Zipf's law, and 2,000 users. Of its requests, 90% are anonymous views, 1%
//     views by users, 7% edits and 2% changes of a watch list. One of an anonymous view's five reads never repeats.
//
// The timeline and the wiki take their sizes and weights from the Twitter and Wikipedia loads of BenchBase
// (https://github.com/cmu-db/benchbase), but have their own schemas and statements. Only a request with several writes
// opens a transaction.
//
// After 60 s of load, ringside and PostgreSQL take turns of 4 s. Then 1,000 requests must get the same rows from a
// sidecar as from its database. The cache counts as warm once a turn has 0.95 of the later hit rate. The bounds are 85%
// hits and 0.25 of the sessions' CPU time, or 65% and 0.65 for the wiki.
//
// busy-commits (commits.go) updates an unindexed column of a table with 20,000 rows and four indexes. It compares a
// table that has two or four keyed columns with a cached table that has none. The bounds on the session's CPU time are
// 1.3 for a commit of one row, and 1.5 for one of all rows. The latter invalidates the whole table. A write of a few
// hundred rows computes tokens for each row, and is not measured.
//
// # Standbys
//
// The measures named standby (standby.go) add an asynchronous standby and postgres.replica_reads: true to that cluster.
// standby-tenants and standby-wiki bound the CPU time of the sessions on the primary at 0.2 and 0.4 of PostgreSQL's.
// standby-search sends 100 searches a second, which take about 2 ms and never repeat. It bounds the whole primary at
// 0.15. The primary is then left with little more than the polls and the queries for its WAL position.
//
// In standby-faults (standbyfaults.go), one client sends those searches without a pause, and writes a row after every
// tenth. In the middle of a turn, the standby has its replay paused, is stopped by SIGSTOP, or is killed. The client
// must get no error, and the bound on what the fault adds to the slowest search is 25 ms.
//
// # Capacity and writes
//
// These measures give a cluster and PostgreSQL the same fixed work from 8 clients, and compare the servers' CPU time
// (trial.go). So they need no free cores. Each shard is a server of its own.
//
// Capacity (capacity.go) is PostgreSQL's CPU time divided by that of the busiest shard. A second figure subtracts what
// an idle shard spends, and a third compares the home shard with the others. Each shard gets equally many shard keys
// and the same mix of prepared statements. Any client serves any key, as the connections of a pool do.
//
//   - capacity-tpcc runs TPC-C's five transactions, with its shares of remote stock and customers. The tables are far
//     smaller: 16 warehouses, 21 customers in a district and 1,000 items. They are sharded by warehouse, and item is a
//     reference table. Afterwards TPC-C's first four consistency conditions must hold, and three sums across
//     warehouses. The bounds are 1.25 on 2 shards and 3.8 on 8.
//   - capacity-orm has 64 tenants and five tables with foreign keys. It finds rows by their ids or their parents' ids,
//     and only its lists and inserts name the tenant. A quarter of the requests write. Its sequences have CACHE 100.
//     The bounds are 1.1 on 2 shards and 3 on 8.
//   - capacity-orm-cache1 keeps its ids in order, which costs the home shard a transaction for each insert.
//
// The measures named write (writes.go) add up the CPU time of all shards. Most send their statements both as text and
// prepared. writeCosts has the bound of each form.
//
//   - write-update-home, -sharded and -cached update one row by its primary key, in autocommit. The table is a home
//     table beside a cached one, is on two shards, or has a keyspace. write-update-direct bypasses the sidecar.
//   - write-tpcb-sharded, -cached and -results run TPC-B on one shard, and so without two-phase commits. The last one
//     fails if ringside pauses a table during the rounds.
//   - write-unique inserts an e-mail address that must be unique on eight shards, and assigns an unchanged one.
//     ringside checks the other shards in its own sessions, so only the figure of the whole servers has that cost.
//
// The program reaches the sidecars only over the network, so --ringside can name any build.
// Everything runs on 127.0.0.1. When the program ends, it stops each process that it has started.
package main
