// Package balancer starts moves of vnodes when a shard stays above its share of the load.
//
// Every sidecar runs a Balancer. The one that holds the lease in the catalog works in rounds: it asks all sidecars for
// the load of the round, and gives that to a policy. The policy (policy.go), the shares (shares.go) and the plan
// (plan.go) do no I/O and read no clock: they count time in rounds. What a successor needs is saved in the catalog.
//
// Invariants
//
//	I1  A move is created only while the balancer is on, by the holder of the lease, when no other move is open or was
//	    created since the figures were taken. The catalog checks that in the transaction that creates it.
//	I2  A decision rests only on rounds in which every sidecar answered, every shard was up, and nothing changed.
//	I3  A move lowers an overloaded shard by a margin and by more than chance explains, and raises none to that level.
//	I4  A vnode that the balancer has moved stays where it is for holdRounds.
//	I5  Each imbalance that it corrects doubles the time for which the next one must last, and only calm shortens that
//	    again. So load that alternates, however slowly, causes a bounded number of moves.
//
// A shard must have been above its share for as long as the move would take, or for an hour. The move must meet the
// requirements of docs/reference/requirements.md, with max_size from the configuration file of the sidecar that acts.
// If the network splits the sidecars, each side sees only its own load.
package balancer
