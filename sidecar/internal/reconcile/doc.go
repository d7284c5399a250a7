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
// Only the pollers always probe in full. An idle sidecar's probes are brief until Alerts calls for more.
//
// The decisions are pure functions (status.go, votes.go, flaps.go, tally.go, phases.go, primary.go). Sidecars act in
// the order of their names, each a little later than the one before; if two act at once, the catalog or the shard
// refuses the second.
package reconcile
