// Package pollsql has the part of a shard's poll that tells how its write-ahead log is followed. Package cdc asks it,
// and package origin stores it as a function: behind a transaction pooler, planning it anew for each poll would cost
// the shard more than running it.
package pollsql
