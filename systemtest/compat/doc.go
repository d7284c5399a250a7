// Package compat shows that the present tree is compatible with each release, a commit that releases_test.go lists.
//
// It holds tests only. They build the programs, a release from the repository's history, and take from the release
// itself what must still be there. Only an added Go name is a fault.
//
//	api_test.go      exported Go names and their types; apidiff_test.go has the rules
//	cli_test.go      commands, arguments and flags
//	config_test.go   keys of the configuration file
//	surface_test.go  admin routes, JSON fields, metrics and SQL functions of a running cluster
//	stored_test.go   each build serves what the other one stored; demo_test.go does the same for demo --dir
//	mixed_test.go    sidecars of both builds serve one cluster; outage_test.go takes its cache servers away
//	results_test.go  they share cached results, and a write through either ends them
//	format4_test.go  they serve keyed tables and sealed results together
//	upgrade_test.go  cluster upgrade, and a sidecar of a release that comes back afterwards;
//	                 upgraderesults_test.go has checked traffic on cached results meanwhile
//
// The other files hold what these share. A clone without a release's commit fails, and says how to fetch it.
package compat
