// Package rig is what all tests with real servers or real sidecars stand on.
//
//	Main, Shared                   the life of a test binary, and what its tests share
//	Slow, Soak, SoakIf, Size, Seed a test's tier, and what depends on it
//	Permit, Busy                   the limit on running clusters
//	Postgres, OwnPostgres, Redis   servers; Template makes a database with a schema
//	Program, Command               the binary under test, built once for the run, and other programs
//	Cluster, Sidecar               sidecars on those servers, as processes or inside the test's process
//	Relay                          a network path that a test can delay, cut, redirect or listen to
//	Eventually                     the one way to wait
//
// A test that asks for a server or a cluster first waits for a permit, so it must call t.Parallel before that, and
// start its own deadlines after. Everything stops when the test ends.
//
// The package links no part of the sidecar, so it cannot share the mistakes of what it tests. Its state is
// process-wide, because tests and TestMain share no other place.
package rig
