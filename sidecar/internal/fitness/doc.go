// Package fitness applies the rules of package check to a cluster: to the topology that it has, for status, and to the
// one that a command is about to give it. So a command that would make working statements fail is refused before it
// changes anything.
//
// Each call opens one connection to each shard, outside of any budget, and sends a number of statements that does not
// grow with the tables. It changes nothing.
package fitness
