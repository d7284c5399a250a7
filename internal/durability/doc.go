// Package durability asks a Redis server which of its data would outlive its process: whether it saves snapshots, and
// whether its replicas have what it has. It knows no ring, and writes only ReplicasKey.
package durability
