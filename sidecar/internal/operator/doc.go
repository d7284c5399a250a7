// Package operator does what operators ask for through the admin API, and reports the state of the cluster to them.
//
// Caches and Shards check a request, try it on the servers, and commit the change; packages reconcile, handover and
// mover then carry it out. Caches also moves whole databases. Adopter runs `ringside cache adopt`. Reporter fills the
// answers of the read-only routes.
package operator
