// Package doctor says what would go wrong if a sidecar were started with a configuration, and how to cure it.
//
// Examine works in two steps. It first gathers facts from all servers at once (gather*.go), and then judges them by
// pure functions (judge*.go); mainpath.go has both for the logins and queries of the SQL port.
// Where the sidecar has a rule that works without the schema ringside, the facts hold that
// rule's verdict, so that the two cannot disagree.
// Script turns the same facts into one script for the administrator of a PostgreSQL server (script*.go).
//
// It keeps these invariants:
//
//	I1  It changes nothing. SQL runs in read-only transactions, which take no lock above ACCESS SHARE and wait for one
//	    only briefly. Cache servers get no write command.
//	I2  A server that fails or hangs costs one finding, and hides nothing about the others.
//	I3  A cause is one finding, however many servers and tables have it, and its consequences are not reported.
//	I4  No finding and no script shows a password.
package doctor
