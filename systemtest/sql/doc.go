// Package sql asks the SQL endpoint of the real program from outside. Where a test needs a right answer, PostgreSQL
// itself gives it.
//
// It holds tests only. They stand on package rig and on these files:
//
//	cluster_test.go  the roles and tables, and a test's own cluster
//	shared_test.go   the clusters that tests share
//	client_test.go   clients by pgx
//	wire_test.go     clients that send single messages of the protocol
//	play_test.go     scenarios that run on the endpoint and on PostgreSQL, and are compared
//	script_test.go   sequences of messages, written as text
package sql
