// Package slots is what the runner and the test binaries of one run share: a directory with a fixed number of slots.
// A slot is a lock file and a PostgreSQL server. The kernel releases the lock when its process dies.
//
// The scheme is that of make's jobserver. The runner locks one slot for each test binary that it starts, and the binary
// locks one more for each further test that it runs in parallel.
package slots
