// Command runner runs one tier of the tests. The make targets test-fast, test and soak call it:
//
//	go run ./internal/rig/runner fast|test|soak|list [./PACKAGE]... [FLAG OF go test]...
//
// It differs from go test ./... in three ways. It compiles everything first, so that no test competes with the
// compiler. It starts the servers that the run shares, and keeps packages and their parallel tests within one limit
// (package slots). And it reuses no result. list prints each test with its tier.
package main
