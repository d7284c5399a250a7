// Package deployment reaches the servers of a configuration as a sidecar would, for the commands that work while no
// sidecar runs.
//
// It says which credentials a cache server gets (Access) and which connection strings a shard has, opens single
// connections to them, reads the cluster's current topology, and finds out which database a connection string leads to.
// It tells a cluster's databases from a dump or a snapshot of them (verdict.go), also while the catalog is
// down (probation.go). Only RecordAddresses writes, and no error shows a password.
package deployment
