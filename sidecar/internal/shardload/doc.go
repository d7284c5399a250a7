// Package shardload measures the load of the shards: rows loaded and rows written. A cache hit is no load.
//
// Each sidecar's Meter counts every such request exactly, by what places the row: its vnode, an override, or the home
// shard. It keeps the counts of the last History in short intervals, so any sidecar can ask for any recent period, and
// no clocks need agree. Sum adds up the answers of all sidecars, and Load.Expected turns the counts of the past into
// what a plan may expect of each vnode.
package shardload
