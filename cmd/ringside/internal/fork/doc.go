// Package fork makes a dump or a snapshot of a cluster's databases a cluster of its own.
//
// The new cluster has another id, and the servers of the file. It keeps all that says where rows are: the shard map,
// the records of tables and the journal of moves.
//
// Invariants:
//
//	F1  Only servers that the file names are reached, and nothing changes unless package deployment takes each of them
//	    for the copy's.
//	F2  No row of the application and no key is deleted.
//	F3  The catalog changes last. Until then sidecars refuse to start, and a second run finishes the work.
package fork
