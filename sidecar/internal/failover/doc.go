// Package failover deals with a shard that may have lost the end of its WAL, by a failover, a crash or a restore.
// Sequences keeps the home shard from giving ids again, committed or not. Monitor records new timelines, so that
// `ringside status` can report them. shard/origin/sql/44-failover.sql has their tables.
//
// Neither acts in a cluster of one shard, which loses its rows and their ids together.
package failover
