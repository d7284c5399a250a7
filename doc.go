// Package ringside is the root of the module. It holds no code, only this map of the packages and the tests that keep
// it true.
//
// Ringside is a sidecar: it runs beside each application pod, speaks the protocols of Redis and PostgreSQL to the
// application, and stands between it and two fleets on one ring, Redis servers that cache and PostgreSQL shards that
// own the data. docs/design/architecture.md says how.
//
// The packages stand on floors, and imports lead only downward:
//
//	11 cmd/ringside                       flags and output, one file per subcommand
//	   loadtest, examples                 load over the wire, checked and reported; programs to read and run
//	10 sidecar                            wiring: it builds, starts and stops everything below
//	9  sidecar/internal/bootstrap         the first topology and the set-up of the shards
//	   sidecar/internal/operator          what operators ask for
//	8  sidecar/pgwire                     the PostgreSQL front end: messages, portals, prepared statements
//	7  sidecar/pgwire/internal/txn        transactions of SQL clients: sessions, settings, routing, checks
//	6  cmd/ringside/internal/doctor       what would go wrong with a configuration's servers, and the cures
//	   cmd/ringside/internal/top          the terminal view
//	   sidecar/pgwire/internal/commit     commits that invalidate, on one shard or on several
//	   sidecar/pgwire/internal/ddl        DDL on all shards: review, fences, audit
//	   sidecar/pgwire/internal/listen     LISTEN: sessions that many clients share
//	   sidecar/pgwire/internal/replicas   SELECTs that have missed, run on standbys
//	   sidecar/pgwire/internal/rest       one fence for a transaction, while its shard is in no move
//	   sidecar/pgwire/internal/results    SELECTs answered from cached results
//	   sidecar/pgwire/internal/sequences  ids for new rows; currval and lastval
//	5  cmd/ringside/internal/adminclient  the client of the admin API
//	   cmd/ringside/internal/fork         a copy of the databases made a cluster of its own
//	   internal/rehearsal                 recorded statements, routed on a proposed layout
//	   sidecar/internal/balancer          moves that even out the load of the shards
//	   sidecar/internal/databases         the servers of whole databases
//	   sidecar/internal/reconcile         health of cache servers, phases of a ring change
//	   sidecar/internal/restorepoint      one consistent restore point on all servers
//	   sidecar/internal/rows              the row service: Read, Write, Invalidate
//	   sidecar/internal/tables            the records of tables; sharding and detaching them
//	   sidecar/pgwire/internal/backend    one session on a shard, and the replies that it owes
//	4  cmd/ringside/internal/propose      a configuration for the servers that a user has
//	   cmd/ringside/internal/schemacopy   the home shard's definitions, given to a new shard
//	   cmd/ringside/internal/uninstall    ringside taken out of databases and cache servers
//	   internal/sql/exec                  a statement, run on several shards
//	   sidecar/admin                      HTTP: the ring page, JSON, metrics, changes
//	   sidecar/handover                   plain keys moved from a former owner to the new one
//	   sidecar/internal/feed              where topologies come from, and the one way to update them
//	   sidecar/internal/fitness           the rules of check, applied to the cluster and to its changes
//	   sidecar/internal/shardload         requests by vnode, counted on each sidecar and summed
//	   sidecar/proxy                      the Redis front end: one command table, one route(key)
//	3  cmd/ringside/internal/forecast     what cached results would save a database, by its statistics
//	   internal/deployment                a configuration's servers, reached as a sidecar reaches them
//	   internal/ids                       ids that are unique in the cluster, and in order
//	   internal/keyplace                  where a plain key is, on the ring or in a pool of twemproxy
//	   internal/topologycopy              the topology's copy on the cache servers
//	   internal/unique                    unique and exclusion constraints across shards
//	   shard/mover                        online moves of rows between shards
//	   sidecar/internal/cleanrestart      keeps the cache across a clean restart of a shard's database
//	   sidecar/internal/failover          raises sequences and records timelines after a shard's recovery
//	   sidecar/internal/peers             the other sidecars
//	   sidecar/internal/rowroute          where a row's copy is, and whether it may be served
//	   sidecar/pgwire/internal/deadlock   cycles of lock waits across shards
//	   sidecar/pgwire/internal/schemas    the watcher's snapshot, bound for routing
//	   sidecar/pgwire/internal/sqlpool    the sessions and queues of SQL clients
//	2  cache                              the coherence protocol over Redis
//	   internal/check                     the rules that a shard's tables and server must meet
//	   internal/resultcache               lookups, entries, lives and the budget of cached results
//	   internal/sql/memory                the SQL port's budget of memory
//	   internal/sql/plan                  a statement in, its effects and its route out
//	   internal/sql/plan/copying          the data of COPY, split into rows
//	   internal/sql/plan/insert           an INSERT, split by the keys of its rows
//	   internal/sql/plan/point            a SELECT by key, answered from a cached row
//	   internal/sql/plan/scatter          a query, split into parts for the shards and a last step
//	   internal/sql/wire                  the messages of PostgreSQL's protocol
//	   membership                         gossip, votes, hints
//	   ring/simulate                      ring changes, worked out without servers
//	   shard/catalog                      the authoritative topology, in PostgreSQL
//	   shard/cdc                          changes read from the write-ahead log
//	   shard/internal/standby             whether all standbys of a server have its WAL
//	   shard/origin                       the shards: row statements, views, fence, schema
//	   sidecar/config                     the configuration file
//	   sidecar/internal/keycopy           one key copied by value between two Redis servers
//	   sidecar/pgwire/internal/console    PgBouncer's SHOW commands
//	   sidecar/pgwire/internal/task       coroutines on the event loop
//	   sidecar/topology                   the immutable topology and the one pointer that publishes it
//	1  internal/cachepolicy               which columns to key a cached table by, and whether it pays
//	   internal/durability                what a Redis server keeps beyond its process: snapshots, replicas
//	   internal/evloop                    sockets, timers and tasks of one event loop; it knows no Redis
//	   internal/movepause                 holds new transactions back for a cut-over
//	   internal/pgcatalog/fetch           the statements of pgcatalog, run on a connection
//	   internal/pgpool                    PostgreSQL sessions: set-up, admission, budget
//	   internal/pollrelay                 the answers of a few sidecars' polls, passed to the others
//	   internal/schema                    the one watcher of the shards' system catalogs
//	   internal/sentinel                  what Redis Sentinels say
//	   internal/sql/bind                  what the names and values of a statement stand for
//	   internal/sql/cacheable             whether a SELECT's result may be cached, and which tables it reads
//	   internal/sql/sqlerr                the errors of the SQL port
//	   internal/tabletoken                the version tokens on which cached results depend
//	   shard/internal/ownership           what the shards serve, compared with the shard map
//	   shard/internal/pollsql             the part of a poll that tells of the WAL reader
//	   sidecar/admin/internal/payload     JSON types of the admin API
//	   sidecar/config/internal/section    types of the configuration file
//	   sidecar/internal/cacheload         each cache server's requests, errors, latency and hits
//	   sidecar/internal/fleetinfo         INFO and CONFIG GET of many cache servers, combined
//	   sidecar/internal/shares            each cache server's part of the keys
//	   sidecar/internal/sqlstats          snapshots, statement shapes and metrics of the SQL endpoint
//	   sidecar/internal/vnodetable        packed tables by vnode
//	   sidecar/pgwire/internal/login      start-up, TLS and SCRAM
//	   sidecar/proxy/internal/settings    the configuration and the users of the Redis port
//	   sidecar/topology/internal/record   types of the topology
//	0  internal/cacheprobe                keys that the probes of cache servers read for others
//	   internal/dial                      connections to servers: names, lost packets, vanished peers
//	   internal/display                   tables and quoting for terminals
//	   internal/each                      loops over slices: map, filter, in parallel
//	   internal/enrolment                 what a topology records of cached tables
//	   internal/failpoint                 named points at which tests make a program fail; empty in the product
//	   internal/nearcache                 settings, store and lease of the near cache
//	   internal/panics                    recovers, logs and counts the panics that clients meet
//	   internal/pgcatalog                 a database, as its system catalogs describe it
//	   internal/redisinfo                 the replies of INFO and CLIENT LIST
//	   internal/sql/syntax                SQL scanned, parsed, walked and printed
//	   internal/twempool                  the placement of twemproxy
//	   internal/unfollowed                why the changes of a keyspace are not read
//	   internal/wait                      pauses, backoff, turns by rank, and a peer's silence
//	   resp                               the Redis protocol and its command table, without sockets
//	   ring                               hash, vnodes, placement of cache servers, plan for shards
//	   shard                              epochs, phases, the errors by which a shard refuses
//	   shard/keyspace                     which keys are rows, and of which table
//	   sidecar/internal/heat              what is used most, from samples, in bounded memory
//
// Packages of one floor do not import each other, except that shard/keyspace uses ring and shard, and pgcatalog uses
// shard. The packages of floor 0, but for wait and dial, are pure: no socket, no clock, no file.
//
// A package lies under the internal folder of its only user: cmd/ringside, shard, sidecar or sidecar/pgwire. The top
// one has what several of them share. Beside the floors stands internal/local, which runs servers for tests and the
// demo, and which no package that serves imports. Tests use it through internal/rig.
//
// layering_test.go has the same as a table, with the reason for each rule, and fails on an import that breaks it.
package ringside
