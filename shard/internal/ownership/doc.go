// Package ownership compares what the shards serve with the shard map. A shard that has lost commits, by a failover or
// a restore, can leave a vnode or a shard key with no owner or with two, and a move that can neither end nor be undone.
//
// Read asks one shard, and reads none of the application's rows. All else is pure.
package ownership
