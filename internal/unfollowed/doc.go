// Package unfollowed has the reason in cdc.State.Left on which a sidecar acts. It is no part of that package's API.
package unfollowed

// UnknownToReader is the reason for a keyspace that the WAL reader's configuration lacks, as during a rolling release.
const UnknownToReader = "the sidecar that reads the WAL does not have it"
