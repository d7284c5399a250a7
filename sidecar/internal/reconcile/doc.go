// Package reconcile brings the cache servers and the shards to the state that the topology asks for.
//
// Every sidecar runs all of it, and any one of them is enough. Prober probes the cache servers, records the results in
// Health, and gossips this sidecar's votes. CacheReconciler commits what follows from the votes: servers go down,
// return and join, and finished hand-overs are dropped. ShardReconciler takes each shard through the phases of a ring
// change, and warms the new servers with the entries of the former ones. Agreement tells when a cluster without a
// catalog has settled on one topology. EventsKeeper gives the servers the recorded notify-keyspace-events.
// AddressReconciler makes a server's address follow its primary after a failover. RestoreReconciler flushes a shard
// whose database has started again, unless package cleanrestart can keep its cache. Shortener ends the long lives of
// cached results on a server that is short of memory.
//
// The decisions are pure functions (status.go, votes.go, flaps.go, tally.go, phases.go, primary.go). Sidecars act in
// the order of their names, each a little later than the one before; if two act at once, the catalog or the shard
// refuses the second.
//
// # The states of a cache server
//
//	cache add --> joining --> active -- cache drain --> draining -- cache remove --> gone
//	                 ^          |  ^                       |
//	         answers |    voted |  +----- cache weight ----+
//	                 +-- down <-+
//
// Only one planned change runs at a time, so a key is in at most two places. A server that goes down never waits for
// one. For rows, a ring change takes at least 4 x view_ttl, plus the time to warm the new server.
//
// If the old server is down or has restarted, there is nothing to copy. During the phase preparing, its rows are then
// read from the shard and their writes wait. The phase active is skipped. A flush works the same way. These rows have
// no writers meanwhile, so the step to done takes no lock, and a slow commit cannot prolong the wait.
//
// # Probes and votes
//
// Every sidecar probes every cache server. It votes against one that keeps failing, or that is silent for
// limits.cache_down_after. Time in which the sidecar itself was stopped or starved does not count. When more than half
// of the sidecars agree, the server is down. Sidecars that have died within the last minute still count towards the
// size of that majority, so a partitioned minority cannot vote a server down. While the catalog is unreachable or no
// majority votes, the server stays in the ring, and writes of its rows stay slow.
//
// A full probe reads the server's role and marker, and tries a write. An idle sidecar's probe is one MGET, with an INFO
// every few seconds. That shows a dead, restarted or emptied server just as soon. The pollers always probe in full.
// Other sidecars do so for 5 s after they have read an entry, around a change of the topology or of the server's role,
// and while a peer votes against the server. A poller that finds refused writes or a new master_replid gossips an alert
// (Alerts), and all sidecars then probe in full.
//
// # Down and dead
//
// A failing server is first down, which moves only its cached rows. A server in the mode disposable may then be
// declared dead, which gives up its plain keys. The wait for a silent server exceeds the time for which Redis is silent
// during a slow script. A server that answers BUSY, OOM, MISCONF or LOADING keeps its keys, and clients get that error.
// A sidecar that reaches a dead server, but neither gossip nor the catalog, may still read old plain keys, and
// acknowledge writes that are lost.
//
// The mode auto can change to keep later, but never back. All keys are kept on the server of a whole database 0, and on
// both servers of a database that is moving.
//
// # A new process
//
// ringside identifies a server by its marker. A new process at the server's address is used according to its mode, if
// it has this server's marker or is empty. It is neither used nor changed in these cases:
//
//   - It has no marker, but has keys in database 0 or in one of the server's whole databases.
//   - It has the marker of another server or cluster.
//   - It is a replica, or runs in cluster mode.
//
// One process serves under one name. A server whose address leads to another server's process counts as down.
//
// # A new address
//
// A failover takes two epochs:
//
//  1. The first changes only the address, so no sidecar can use either process.
//  2. The sidecar that has committed it raises the marker on the former process, and ends the connections of older
//     epochs there.
//  3. It admits the new process, and commits its run_id and a new generation as the second epoch.
//
// A process continues the present one's data if its key rs:ready names that one, or if its replication ids do.
// primary.go has the signs by which a primary is taken from Sentinel.
//
// A sidecar says in gossip when it is about to commit an address from Sentinel, or when it sees most Sentinels name
// another primary in a later config-epoch. All sidecars then end their connections for plain keys to the former
// primary. That lasts until the ring has followed, or the Sentinels name that primary again.
package reconcile
