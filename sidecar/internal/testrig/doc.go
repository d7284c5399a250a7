// Package testrig runs the row side of several sidecars on real cache servers and shards, for the tests of packages
// rows and reconcile. The test plays catalog and gossip: it makes the topologies and decides when each sidecar gets
// them.
package testrig
