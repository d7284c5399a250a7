// Package systemtest runs the real program on real servers and asks what an application and an operator would ask.
//
// It holds tests only. They start clusters of cmd/ringside through internal/rig, and speak to them over the wire.
// Nothing of the program is linked in: what is tested is what is shipped.
//
// No test bounds a latency or a failover time, since a busy machine can break any such bound. A scenario that yields
// one is a function of testing.TB: it checks correctness itself and returns its figures, which the benchmarks in
// bench_test.go hold to their bounds (make bench).
//
// The tests of one file share one kind of question:
//
//	rows_test.go      a row through the cache equals the row on its shard (P3, P4, P7)
//	commands_test.go  what is refused, and with which words (P8)
//	load_test.go      one load per miss (P5); sessions and queues stay within their bounds (P6)
//	chaos_test.go     servers die under load: no wrong, stale, crossed or lost value (P3, P4, P7), and everything else goes on
//	motion_test.go    the ring in motion: what was cached stays so, nobody waits for long; and plainmotion_test.go, flap_test.go (P2, P3, P5, P7)
//	badpath_test.go   one sidecar of five loses its path to one cache server: nothing moves (P3, P7)
//	starved_test.go   a sidecar gets only short slices of time: nothing moves, nothing is lost (P3, P7, P9)
//	proof_test.go     everything fails at once, on a schedule that a seed repeats, and all that clients saw is checked (P3, P4, P9); the checker is in history/
//	failpoint_test.go the product holds nothing of what makes it fail in tests
//	invalidation_test.go  what others change on the shards is seen
//	verify_test.go    a stale copy, planted by hand, is found
//	join_test.go      sidecars come, go and start without the catalog (P1)
//	stop_test.go      a sidecar that is asked to end
//	config_test.go    configurations that cannot work
//	clients_test.go   unchanged clients: redis-cli, redis-benchmark
//	goredis_test.go   unchanged clients: go-redis
//	node_test.go      unchanged clients of Node.js: ioredis, node-redis; their suites are in node/
//
// Tests that leave the cluster as they found it share one of two; each keeps to its own keys. Tests that kill
// start their own.
//
// # The proof
//
// TestProof is the fault injection of make proof. docs/design/testing.md says what it does, and lists its runs. This
// comment has the load, the faults and the goals of each run. A lane is one kind of fault with a schedule of its own,
// and RINGSIDE_LANES=ring,moves,gossip selects lanes.
//
// The sidecars have the settings that ringside init --sql writes: each run calls that command and copies them. The
// proof adds plain_keys: keep, and a short idle_transaction for the locks of paused sidecars. The runs of cached
// results also have longer timeouts.
//
// Some clients write the rows by SQL, in autocommit and in transactions, by the simple and the extended protocol. The
// test has the shards overlook the trigger that records the order of writes, so that most SQL writes take the fast
// path. A quarter of the statements have a form that never does.
//
// The seed also chooses two settings. Even seeds use consistency: strict and check linearizability. Odd seeds use
// bounded and a replica. Seeds that leave 2 or 3 when divided by 4 set invalidation: off, because the WAL reader would
// mask protocol bugs within milliseconds. make proof chooses two seeds, of which the second changes neither setting.
//
// A run fails unless hand-overs have really moved plain keys, and a migration has run for each minute. After a run of
// more than a minute, the cluster must also complete a drain and a move, and report no problem.
//
// The goal is 200,000 reads and 10,000 writes a minute, a tenth of them by SQL. A run that is behind gets more clients.
// It may last up to ten times as long, or ten minutes if that is more. Each added client keeps to one row while that is
// served quickly, and a reader asks for it eight times in a pipeline.
//
// To run several runs side by side on a larger machine, start each as setsid -w make proof RUNS=NAME. All traffic to
// the servers passes through the test's process, and Linux may share the processors among sessions first.
//
// # The run serve
//
// It first kills a shard under the clients, and requires each sidecar to serve a cached row of that shard. It then
// allows no stale read, so it avoids the exceptions of when_shard_unreachable: serve. It is strict, and cuts neither
// gossip nor a single sidecar's path to a shard.
//
// # The run near
//
// A writer's wait for the lease would hide other bugs, so the near cache has a run of its own. The rows and some plain
// keys are near, with a lease of 50 ms. Those keys are written by APPEND, by scripts and in MULTI. Further clients read
// one key again and again. The lane near turns the near cache off and on, at times with a lease of 5 ms in between.
//
// A near read must have every write that was acknowledged before it began. It may be older than another read only if
// that one ended at most 50 ms before.
//
// Reads of rows and of plain keys both count toward the goal. At least half of them must be near hits by
// ringside_near_hits_total, and each kind must supply a tenth of that half. The near cache must also have gone off and
// on once for every three minutes. The short run in make soak needs 2% of its reads as hits.
//
// # The runs results and results-near
//
// These read keyed tables through the SQL port, and results-near has a lease of 50 ms. They read by one value, by IN
// lists, by joins, by ranges and through a view. A read is one statement, which its reader sends four times in a
// pipeline. There is at most one write for 1,000 reads.
//
// The tables hold counters, which a few clients raise by both ports, also in two phases. One table is sharded by user,
// one by tenant, and a join table without a key is on the home shard. DDL raises a constant in the view. Each column of
// a result must have all that was acknowledged before its statement was sent, and no more than was begun.
//
// Two tables of jobs, one sharded and one on the home shard, have rows whose keyed values change. One result counts the
// rows that have left a value, and another those that have got one. The lane bulk raises a counter after it has updated
// more than 2,000 other rows. The lane keys takes some of a table's keyed columns away, or its own token. It waits
// until the home shard's trigger has changed, and gives them back.
//
// The faults are the usual ones, without clocks, replicas and migrations. Tokens and results are evicted too, and
// tables are uncached and cached again. Servers and sidecars fail less often than in the other runs, because each
// failure stops all hits for a while. On a slow machine, evictions, ring changes, moves and DDL also wait until the
// readers have made progress. By default no sidecar reads the WAL.
//
// A run ends when it has reached its goal, with PROOF=10m after two minutes at the earliest. It needs an otherwise idle
// machine. The goal is:
//
//   - 2,000,000 reads, of which half are hits by ringside_sql_result_hits_total. In results-near, they must be near
//     hits.
//   - Three each of ring changes, cut-overs, evictions, replaced views, bulk writes and killed cache servers, and one
//     killed sidecar.
//   - In results, three of each change of keying. Half of the reads must be narrowed by a keyed column, with some of
//     every query that can be. A read counts as narrowed if EXPLAIN (ROUTE) said so when its session of three seconds
//     began.
//
// # The runs standbys and standbys-async
//
// These have the load of results, with postgres.replica_reads: true, verify_rate: 0 and a standby for each shard. The
// shards of standbys-async have synchronous_commit = off. Both runs are bounded.
//
// The readers also send searches, which need one shard and read thousands of jobs there. Half of those have a parameter
// that never repeats. There is at most one write for 100 reads. The standbys go through the following faults, each
// about as often. After a fault, a standby is left alone for three times as long as the fault took.
//
//   - Promotion: the standby becomes a second primary, and is later rebuilt at its address.
//   - Lag: recovery_min_apply_delay is 10 ms, and then 200 ms.
//   - Pause: by pg_wal_replay_pause(), or by SIGSTOP.
//   - Restart: after SIGKILL, or after a clean shutdown.
//   - Conflict with recovery: the primary locks a table until the standby has cancelled a query.
//   - REVOKE of a role through the SQL port, while the replay is paused. Each sidecar must then refuse the former
//     member's searches.
//
// Evictions, ring changes, moves, replaced views, bulk writes and changes of keying go on meanwhile. No primary, cache
// server or sidecar fails, so any error of a reader fails the run.
//
// With PROOF=10m the goal is 500,000 reads, of which a third are hits, and three of each fault and change. Standbys
// must have served more than half of the slow misses. Those are the outcomes served, behind, failed and unavailable of
// ringside_sql_replica_reads_total, or the searches that never repeat if the readers have counted more of these.
//
// make test-faults has a short form of standbys, with each fault of a standby once. It requires only a quarter of the
// slow misses, since on a busy machine even a healthy standby is often late.
//
// # The run relay
//
// It has five sidecars, of which two follow relayed polls and take the writes. The three pollers are paused, also all
// at once, and killed. Cache servers are flushed, fail and are cut off, and the ring changes. The run is bounded, and
// no sidecar reads the WAL. So only the polls keep a reader from a copy that a writer could not delete.
//
// # The run cutovers
//
// Few moves finish while everything fails, so this run has one cut-over after another, with view_ttl: 400ms. It moves
// slices of the vnodes and hot shard keys, whose rows a few clients read and write by both ports. At about every fifth
// cut-over, the driver is held before one of its steps, and one of these faults happens:
//
//   - The ring changes, a cache server fails, or the keyspace is flushed, while sidecars are late in changing the
//     views.
//   - One sidecar misses the new shard map, while another reaches no cache server.
//   - The driver waits or is killed, or any sidecar is paused.
//
// Paths, shards and the replica also fail at times. By default the run is bounded, and no sidecar reads the WAL. With
// PROOF=10m it ends after 300 cut-overs, five of each of those faults, 200,000 reads and 10,000 writes. Its form in
// make soak has ten cut-overs.
//
// TestProofOfCutOversCanFail aims those ring changes at each cut-over, and finds its stale read within a few.
package systemtest
