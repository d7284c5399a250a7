// Package console serves the database pgbouncer: the SHOW commands of PgBouncer 1.18, with its columns and types, so
// that its exporters and its users' habits work with the SQL endpoint. No command changes anything.
//
// Like PgBouncer's console it speaks only the simple query protocol. It runs on a goroutine, not on the event loop,
// and takes one snapshot for each command.
package console
