// Package peers is a sidecar's view of the other sidecars: which are alive, and which topology each has.
//
// It owns the gossip, and divides each shard's budget of sessions evenly among the live sidecars. A Query
// collects an answer from every sidecar: their admin ports may listen on loopback only, so it travels over gossip.
//
// While a shard is silent, it asks a few peers whether the shard is down or this sidecar is cut off (Peers.CutOffFrom).
//
// A starting sidecar whose catalog is down gets a topology by a Visit, before it joins for good.
//
// # Telling an outage from a partition
//
// With when_shard_unreachable: serve, a sidecar whose confirmation has expired asks up to five peers, by UDP. It
// refuses cached rows, within a second of the expiry, if one of them reaches the shard, or if it has lost more than
// half of its peers. Peers that have stopped in order do not count. After its own process has stalled, it refuses until
// it has asked again. When a shard comes back, a sidecar that reconnects later than its peers refuses for that moment.
//
// # What depends on gossip
//
// Queries collect the other sidecars' problems, figures and load. A query also announces each migration through the SQL
// port. A sidecar that misses it notices the migration as it does direct DDL. Nothing else that must be exact depends
// on gossip, which can take minutes to notice a silent death in a large fleet.
package peers
