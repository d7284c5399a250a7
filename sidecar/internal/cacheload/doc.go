// Package cacheload measures each cache server for operators: its requests, errors, latency and hit ratio, and whether
// it is slow.
//
// It sends no command. Latency comes from the health probes, and requests and hits from the INFO that those read, so
// they cover all clients of a server. Errors are those that this sidecar's clients got, and the Redis port reports each
// one. A successful command costs nothing here. The probes' own commands are taken out: full probes by the server's
// counts, and brief ones by the number of sidecars.
//
// Nothing is decided by these figures: package reconcile judges whether a server is down.
package cacheload
