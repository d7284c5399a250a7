// Package servers shows what becomes of cache servers, of their keys and of a cluster's identity when things go wrong.
//
// It holds tests only. They run the program on real servers, and look from outside as an application, an
// operator and the owner of a server do. Each test has a cluster of its own.
//
//	survive_test.go   pauses, scripts, OOM, failed saves, restarts and failovers lose no key and serve no stale row
//	full_test.go      a server that comes back full
//	replica_test.go   resyncs, by Sentinel and by hand, bring no old row back
//	failover_test.go  the cluster follows Sentinels, and loses no more than their own clients
//	deposed_test.go   a former primary is refused while the cluster cannot follow
//	handover_test.go  a failover during a hand-over loses no old key
//	address_test.go   a server gets another address by a command, by the file, or behind its name
//	moved_test.go     the name of a server is pointed to another one
//	modes_test.go     which mode counts for a server's plain keys
//	snapshots_test.go a server that saves snapshots is kept
//	absence_test.go   what the modes mean while a server is away, and cache remove --lose-keys
//	stranger_test.go  keys that ringside did not make
//	fitness_test.go   cluster mode, old versions, missing commands and rights, slow connections
//	foreign_test.go   servers, shards, catalogs and sidecars of another cluster
//	truth_test.go     the ring page, its JSON and the metrics tell the truth about each server
//	founding_test.go  a cluster gets one id
//
// The other files hold what these share. The tests use the first redis-server in PATH, so they run with another version
// or with Valkey too.
package servers
