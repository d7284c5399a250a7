// Package peers is a sidecar's view of the other sidecars: which are alive, and which topology each has.
//
// It owns the gossip, and divides each shard's budget of sessions evenly among the live sidecars. A Query
// collects an answer from every sidecar: their admin ports may listen on loopback only, so it travels over gossip.
//
// While a shard is silent, it asks a few peers whether the shard is down or this sidecar is cut off (Peers.CutOffFrom).
//
// A starting sidecar whose catalog is down gets a topology by a Visit, before it joins for good.
package peers
