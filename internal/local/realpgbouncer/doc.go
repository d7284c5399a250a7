// Package realpgbouncer starts a real PgBouncer in front of a PostgreSQL server, for tests and benchmarks. Apart from
// its address and the Options, it has PgBouncer's default settings.
//
// It imports only childproc: it must not use what the tests that use it check.
package realpgbouncer
