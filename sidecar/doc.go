// Package sidecar wires one ringside process together. It holds no logic of its own.
//
// New (wire.go) builds the components in the order of their dependencies, and each is complete when its constructor
// returns. Run (run.go) starts them and stops them. Reload (reload.go) applies a changed configuration. The work is
// done below:
//
//	internal/bootstrap  the first topology, and the set-up of the shards
//	internal/feed       later topologies, and commits of changes
//	internal/peers      the other sidecars
//	internal/rows       reads, writes and invalidation of rows
//	internal/reconcile  health of cache servers, and the phases of a ring change
//	internal/operator   what operators ask for
//	proxy               the Redis port
//	pgwire              the PostgreSQL port, if one is configured
package sidecar
