// Package schemacopy gives an empty database the schema of the home shard, for `ringside shard add --copy-schema`.
//
// It runs in the command, not in the sidecar: the sidecar's image has no pg_dump, and owners and extensions may need a
// role that a sidecar should not have. The dump includes the definitions in the schema ringside, because the guard of
// a sharded table refers to them. It has no rows, so the new database is no shard until a sidecar has
// installed it.
//
// The dump has owners, grants and the database's settings. It has no publications, subscriptions or tablespaces.
//
// It keeps these invariants:
//
//	I1  The home shard is only read.
//	I2  The target changes in one transaction, and only if it is empty.
//	I3  That transaction records a digest of the dump, by which a repeated copy finds its work done.
//	I4  No password stands in an error or in the arguments of pg_dump, which the process list shows.
package schemacopy
