// Package sql asks the SQL endpoint of the real program from outside. Where a test needs a right answer, PostgreSQL
// itself gives it.
//
// It holds tests only. These files are the rig:
//
//	main_test.go     the program, built once
//	cluster_test.go  the shared clusters, and private ones
//	sidecar_test.go  a sidecar's commands, pages and Redis port
//	client_test.go   clients by pgx
//	wire_test.go     clients that send single messages of the protocol
//	play_test.go     scenarios that run on the endpoint and on PostgreSQL, and are compared
//	script_test.go   sequences of messages, written as text
//	tool_test.go     psql, pgbench and other programs
package sql
