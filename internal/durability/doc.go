// Package durability asks a Redis server which of its data would outlive its process: whether it saves snapshots, and
// whether its replicas have what it has. It knows no ring, and writes only ReplicasKey.
//
// A primary forgets a replica whose link is down. So sidecars keep the number of its replicas in that key,
// rs:copy:replicas, and a hand-over waits for that many. Without the key, a replication backlog counts as one replica.
// The replicas of a disposable server without whole databases do not count.
package durability
