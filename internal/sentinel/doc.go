// Package sentinel asks Redis Sentinels where the primary of a cache server is.
//
// It reports what each Sentinel says, and decides nothing: all sidecars must change to a new primary together, by a
// change of the topology, which package reconcile commits. That is why go-redis's failover client is not used.
//
// It sends only commands that read.
package sentinel
