// Package bootstrap is the start of a sidecar: it finds or makes the first topology, and sets the shards up.
//
// The first topology is the catalog's; failing that, the one saved by the last run; failing that, the shards' latest.
// Without a catalog, it is the later of the saved one and the copy on the cache servers (package topologycopy).
// A new one is made from the configuration and from what the servers show, but never while a catalog cannot be asked.
// Sidecars that start together take turns. Errors name the line of the configuration that causes them.
package bootstrap
