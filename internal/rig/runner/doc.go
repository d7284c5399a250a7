// Command runner runs one tier of the tests. The make targets test-fast, test, test-faults and soak call it:
//
//	go run ./internal/rig/runner [OPTION]... fast|test|faults|soak|list [./PACKAGE]... [FLAG OF go test]...
//
// It differs from go test ./... in three ways. It compiles everything first, so that no test competes with the
// compiler. It starts the servers that the run shares, and keeps packages and their parallel tests within one limit
// (package slots). And it reuses no result, unless it resumes a soak run. list prints each test once for each of its
// tiers, and -help prints the options.
//
// The race detector skips the SQL parser, and the packages that only compute or encode a topology's immutable tables.
//
// The tier faults also sets up the soak's clusters and schemas, so that an outdated one shows early. It leaves out
// those that need network namespaces or further programs.
package main
