// Package feed is where a sidecar's topologies come from, and the only way to change the cluster's topology.
//
// With a catalog, the catalog is the authority. A higher epoch heard by gossip or from a shard only makes the feed read
// the catalog; without such news, only three sidecars poll it. A shard's own copy of the topology counts too, because
// the catalog held it once, so the cluster keeps working while the catalog is down. Without a catalog, topologies
// arrive by gossip and the highest (epoch, digest) wins. A commit then stores its topology on the cache servers before
// it publishes it (package topologycopy).
//
// A restore can take the catalog back to an older epoch. Sidecars then write the latest topology of any shard into it,
// and flush all rows. They do not repair the record of moves.
//
// Inbox collects news from gossip, shards and cache servers, and Notifier wakes the goroutines that wait for a change.
// Neither depends on another component, so the wiring builds them first. Feed acts on the news. Any goroutine may
// publish through it; one mutex keeps the publications in order.
//
// Feed.Update has the one loop that repeats a change after a conflict. internal/lint/updates_test.go lists the code
// that may commit or publish a topology without it.
//
// Promises P3 and P4 do not depend on the feed being quick. They rest on package rowroute and on the shards' fence.
package feed
