// Package compat shows that the present tree offers what each release has documented, and opens what it has stored. A
// release is a commit that releases_test.go lists.
//
// It holds tests and benchmarks only. They build the programs, a release from the repository's history, and take from
// the release itself what must still be there.
//
//	cli_test.go      commands, arguments and flags
//	config_test.go   keys of the configuration file
//	surface_test.go  admin routes, JSON fields, metrics and SQL functions of a running cluster
//	stored_test.go   the present build serves what a release has stored; demo_test.go does the same for demo --dir
//	results_test.go  it goes on caching the release's tables, keyed and sealed
//	copy_test.go     it tells a dump of the release's database from the original
//	full_test.go     it finishes a change that the release has left; migrated_test.go starts it after a migration
//	upgrade_test.go  cluster upgrade, which shuts out a sidecar of a release that comes back;
//	                 upgraderesults_test.go has checked traffic on cached results meanwhile
//
// The other files hold the benchmarks, and what the tests share. A clone without a release's commit fails, and says how
// to fetch it.
package compat
