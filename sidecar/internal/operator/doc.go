// Package operator does what operators ask for through the admin API, and reports the state of the cluster to them.
//
// Caches and Shards check a request, try it on the servers, and commit the change; packages reconcile, handover and
// mover then carry it out. Caches also moves whole databases. Near sets the leases of the near cache. Adopter runs
// `ringside cache adopt`. Reporter fills the answers of the read-only routes, and Forecaster estimates the total and
// the time left of each hand-over.
//
// Problems have one source. Reporter.ownFindings lists what this sidecar knows without I/O, which /changes shows.
// Overseer collects those lists from all sidecars for /status, and adds what it has to ask servers for. The decisions
// are pure: cacheproblems.go, shardproblems.go, nearproblems.go, and merge.go, which also drops what follows from
// another problem.
package operator
