// Package uninstall takes out what ringside has put into databases, cache servers and data_dir, while no sidecar runs.
//
// Survey reads the servers and returns a Plan: what would be removed, what is left, and what stands in the way. It
// changes nothing. Plan.Run surveys again and carries the plan out.
//
// Invariants:
//
//	U1  Only ringside's own is removed. A database object is known by its name and its definition, a key by its name
//	    and its value. No statement says CASCADE, and what DROP COLUMN would take along is looked for beforehand.
//	U2  What carries the id of another cluster is left.
//	U3  A plan with a refusal changes nothing.
//	U4  What says where the rest is goes last: a server's marker after its other keys, a schema after what depends on
//	    it, the catalog after the shards, and data_dir after the catalog. So a second run finishes an interrupted one.
//	U5  No statement waits longer than lockWait for a lock that holds up the application's reads or writes.
//
// The objects are found in the system catalogs and not through ringside's SQL functions, which the schema of an older
// build lacks.
package uninstall
