// Package guest shows that ringside is a safe guest in a database that it does not own: tables that are migrated,
// sharded and moved, and servers with settings of their own.
//
// It holds tests only. They run the program as a role that is no superuser, and look from outside as an
// application, an operator and the database's owner do. Each test has a cluster of its own. Its shards are databases
// of one PostgreSQL server.
//
// cluster_test.go, database_test.go and sidecar_test.go are fixtures; each other file asks one kind of question. No
// test bounds a time: the benchmarks do that, with the same scenarios (make bench).
package guest
