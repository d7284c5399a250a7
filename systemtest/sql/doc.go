// Package sql asks the SQL port of the real binary from outside. Where a test needs a right answer, PostgreSQL itself
// gives it.
//
// It holds tests only. They stand on package rig and on these files:
//
//	cluster_test.go  the roles and tables, and a test's own cluster
//	shared_test.go   the clusters that tests share
//	client_test.go   clients by pgx
//	wire_test.go     clients that send single messages of the protocol
//	play_test.go     scenarios that run on the SQL port and on PostgreSQL, and are compared
//	script_test.go   sequences of messages, written as text
//
// # Generated statements
//
// The sizes in this comment are those of make soak. TestThreeShardsAnswerAsOneServer sends generated statements to
// three shards and to one PostgreSQL with all rows. It runs 2,500 trials at rest, and more for as long as half of the
// vnodes move there and back.
//
//   - The rows have NULLs, ties, two collations, equal numerics of different scales, and most common types. One table
//     is empty on one shard, and one on all.
//   - Statements go by both protocols, with parameters, binary results and row limits, and in transactions that have
//     written.
//   - What the grammar generates must be answered. A list of other statements may get 0A000 instead, such as windows,
//     set operations and joins that are not co-located. During a move, a transaction that has written or holds a
//     snapshot may get 40001.
//   - Rows that tie may come in any order, and LIMIT may cut off any of them. The single server ranks the rows, and
//     each must have the rank of its place.
//   - Each trial also runs with its literals as parameters, named and unnamed. So do the statements of the routing and
//     refusal tests, also with their ids left to a sequence. All forms must have the same outcome.
//
// TestGeneratedSchemasAnswerAsOneServer does the same with writes and migrations on generated schemas. After each step,
// either the answer and all tables are those of one server, or the step has got 0A000 and changed nothing. Half of the
// schemas keep to their shard keys, and nothing of theirs may be refused. At the end the rows move back to one shard.
//
// # Concurrency across shards
//
//   - In TestRaceForAddresses, 32 clients on three sidecars race for the same values of a unique column by INSERT,
//     UPDATE, COPY and SET. Meanwhile rows move, and processes are killed at each step of a commit. Each value must end
//     with one holder.
//   - TestSnapshotsOfALedger takes 50 dumps and 10,000 sums during transfers and kills of sidecars. It also shows that
//     they go wrong without the barrier.
//   - TestNoReadIsTorn takes 100,000 sums, lists, joins, cursors, copies and reads by key at the settings of init,
//     beside transfers through two sidecars that are killed again and again.
//   - In TestRowLocksAcrossShards, eight workers take each of 10,000 jobs once.
//   - TestDjangoOnTwoShards runs the application of TestDjango unchanged, with four sharded and five reference tables.
//   - TestReportsOnManyEventsEqualTheSingleServers compares reports and pages of 300,000 rows.
//   - TestASchemaIsShardedWhole takes a schema with foreign keys and partitions from one database to three and back,
//     under writes.
//   - TestTwoPhaseCommit kills the sidecar and each of three shards at each step of a commit.
//
// # Fast-path writes
//
// The tests with BeforeEachMessageOfAPlainWrite in their names hold a fast-path write back before each statement that
// its shard gets. Meanwhile they run one of ten kinds of direct DDL, start a move or a pin, or change the ring.
// Afterwards no cached row may be stale, no row may be on a wrong shard, and no acknowledged write may be lost. Each
// test then takes its check out of the shards, and must find such harm. The differential tests, the concurrent
// histories and the proof log how many of their commits took the fast path.
//
// rest_test.go starts moves and pins beside a transaction that holds the fence of a shard at rest. Meanwhile the client
// frees its locks or rolls back, a branch is prepared, the mover is killed, a standby is promoted, or PgBouncer is in
// between. These too must fail without the check.
//
// # Cached results
//
// TestCachedResultsAnswerAsOneServer caches every table: on one shard, on three, and on three with --near. It runs each
// query three times through two sidecars, by both protocols. It compares every answer and refusal with those of one
// PostgreSQL. At least a third of the runs must be hits.
//
// Three clients ask the same queries: one with the default settings, one that changes its own, and one with few rights.
// Between the runs, the SQL port gets these changes:
//
//   - Writes, also by a cascade, trigger, function, WITH, DO and TRUNCATE. Some are of partitions and reference tables,
//     and some are rolled back.
//   - DDL: a replaced view or function, changed columns, swapped and recreated tables, partitions, inheritance, enum
//     labels and disabled triggers.
//   - Rights on tables, columns, views, functions and schemas, membership in a role, and row security.
//   - Settings: TimeZone, DateStyle and other formats, search_path, role and custom settings. A temporary table may
//     also take a table's name.
//   - Generated transactions with SET LOCAL and set_config in the drivers' forms. Some are refused or rolled back.
//   - Generated requests of new clients with SET, RESET, SHOW and set_config. Some are refused, rolled back, or made
//     under changed defaults.
//
// Scripts pair each change with the queries that it affects. After those, RINGSIDE_SQL_QUERIES random changes come
// between generated queries.
//
// TestHitsOfDriversTakeNoSession sends the messages of lib/pq, PDO, asyncpg and PostGraphile. The answers must have
// PostgreSQL's bytes, while pg_stat_activity shows that no session was used.
//
// # Faults of other proxies
//
// These cases come from the bug reports, code and test output of PgBouncer, pgcat, PgDog, SPQR and Citus. A case that
// names no test is a subtest of TestFaultsOfPeers, whose name begins with the number.
//
//	 1  a sort key that is not returned
//	 2  NULLS FIRST, and the default place of NULLs
//	 3  collations
//	 4  LIMIT counts for all shards together
//	 5  LIMIT and OFFSET as parameters, also NULL
//	 6  keys on several shards
//	 7  HAVING on a group that spans shards
//	 8  avg with shards that have no value
//	 9  a cast of an aggregate
//	10  a column that depends on the group's key
//	11  DISTINCT twice in a transaction
//	12  an enum has another OID on each shard
//	    (TestClientsSeeTheTypesOfTheHomeShard, TestThreeShardsAnswerAsOneServer)
//	13  an UPDATE that repeats or changes the key
//	14  now() and the count in a write of a reference table (TestReferenceTablesAreWrittenOnEveryShard)
//	15  a reference table written in a transaction on one shard (TestReferenceTablesAreWrittenOnEveryShard)
//	16  one advisory lock for clients of different shards (TestASessionLockExcludesClientsOfAllSidecars)
//	17  set_config reaches no other client (TestSettingsAreKeptAndNeverLeak)
//	18  a cancel reaches all shards, and no other client (TestFaultsOfPeers, TestALateCancelHitsNoOtherClient)
//	19  DEALLOCATE ends only the client's own statements (TestPreparedStatements)
//	20  a new Parse sees a new column (TestPreparedStatements)
//	21  a failed Parse is forgotten; Flush is answered (TestPreparedStatements, TestPortalsAndPipelines)
//	22  Describe of a deferred BEGIN; skipping to Sync (TestPortalsAndPipelines)
//	23  Sync during COPY; data after a failed one (TestCopy, TestCopyAcrossShards)
//	24  COPY: split rows, \., NULL and integer keys (TestCopyAcrossShards)
//	25  a restart in a two-phase commit (TestTwoPhaseCommit)
package sql
