// Package sqlstats is what the SQL endpoint tells of itself: a Snapshot of its counters, sessions and clients, and the
// same as Prometheus metrics. Each statement leaves a Record, which is added to the counters and to a Table of shapes.
// The table also keeps the forms of queries, for rehearsals.
//
// The endpoint counts in plain fields on its event loop, and copies them into a Snapshot when it is asked. So a
// statement pays for no atomic operation and no label lookup. The metrics, /pools, /status and the database pgbouncer
// all read snapshots.
package sqlstats
