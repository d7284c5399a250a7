// Package realpgbouncer starts a real PgBouncer in front of a PostgreSQL server, for tests and benchmarks. Apart from
// its address and the Options, it has PgBouncer's default settings.
package realpgbouncer
