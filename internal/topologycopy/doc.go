// Package topologycopy keeps the topology of a cluster without a catalog on its cache servers, so that the ring
// outlives the sidecars. Keeper writes the copies, and Finder reads them for a sidecar that has no topology, or an old
// one. A cluster of format 1 has no id to tell its copies by, and gets none.
//
// # The copy
//
// It is the hash Key in database 0. It holds the encoded topology, which has no password, and the marker that the
// server had when the copy was written. Only a server with the cluster's marker gets one.
//
// A client's script can write the key. So where gossip keys are set, a copy counts only with a signature by one of
// them. Each sidecar signs with all of its keys, and leaves the signatures of others in place. A rotation therefore has
// no stage at which sidecars replace each other's copies, or at which a new sidecar cannot read them.
//
// # Invariants
//
//	C1  A change is stored before it is published, and so before a marker or a key shows it.
//	C2  A copy counts only if the latest marker is of no later epoch or format, and has either the copy's ring or the
//	    one that the copy has replaced. Older builds change the topology without writing a copy.
//	C3  A server that leaves the ring gets the topology in which it has left, which leads to the other servers.
//	C4  A copy that was evicted, or that a server has missed, is written again within about a second.
//
// A server that evicts can lose its marker and keep its copy. The marker in the copy then stands in for it, as long as
// the server is the process that the copy names.
//
// # A cluster without a catalog
//
// Nothing orders the changes of such a cluster, so its sidecars keep these rules:
//
//   - In gossip, the higher (epoch, digest) wins.
//   - The first sidecar to mark a cache server decides the cluster's id, under the lease rs:founding. Sidecars that
//     start a new cluster at the same moment must therefore reach one server in common.
//   - A saved ring may be old. So a sidecar commits nothing while it knows of a later epoch, or while gossip reaches no
//     majority of the sidecars that the cache servers see.
//   - Moving keys cannot be undone. So a hand-over first waits a limited time for all sidecars to agree on the
//     topology.
//   - A starting sidecar follows the copies, beginning at the servers of its configuration file, and takes the newest
//     one that counts by C2. It is not ready while a marker is ahead of its topology.
//   - If the only sidecar with the newest topology is gone, the others take its copy. If no copy counts, they commit a
//     later topology, which deletes nothing.
//   - An evicted marker comes back with the next probe, with the present epoch and the steps of its hand-overs. New
//     connections to a hand-over's source wait for it. A hold whose marker was evicted is cancelled, and the hand-over
//     begins anew.
package topologycopy
