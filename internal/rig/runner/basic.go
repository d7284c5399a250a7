package main

import (
	"path/filepath"
	"slices"
	"strings"
)

// A selection has, by package, names of test files without _test.go, and names of single tests.
type selection map[string][]string

func (s selection) has(file, test string) bool {
	names := s[filepath.Dir(file)]
	return slices.Contains(names, test) || slices.Contains(names, strings.TrimSuffix(filepath.Base(file), "_test.go"))
}

// basicSystemTests are the system tests that `make test` runs. Most share a cluster. None may need git's history or
// failpoints.
var basicSystemTests = selection{
	"systemtest":       {"clients", "commands", "config", "goredis", "rows"},
	"systemtest/guest": {"unreachable"},
	"systemtest/keys":  {"database"}, // a ring change
	"systemtest/sql": {
		"differential_answer", "idorder", "move_traffic", "pgx", "protocol", // the SQL port, and a move
		"idle", // a sidecar at rest
		"results_lives", "halfcommit", "barred", "slowreading", "TestOneShardWithAllRowsNeedsNoProbe",
		"TestAMoveWaitsForAFencedTransaction", "TestNoOwnerChangesWhileTheFenceCanBeTaken",
		"TestADotInATablesNameIsRefusedAlike",
		"TestMissesRunOnReplicas",
		"TestEveryShardComputesAsTheHomeShard", "TestSizesOfShardedTablesAreRefused", "TestStateOfCodeLastsAsOnOneServer",
		"TestTextsAndEpochsLeaveASidecarSmall",

		// Together with package tests, these fail when an invariant of pgwire, txn or results is broken.
		"bounds", "cached_short", "isolation", "repeat", "results", "results_routing", "results_settings", "standin",
		"TestAPolicySeesTheTenantOfAFunctionThatWasJustMadeDirectly", "TestSettingsOfCodeOnSeveralShards",
		"TestTimeoutsHoldForTheClient",
	},
}

// faultTests are the package tests that only `make test-faults` runs. They inject faults, take long, or set up a
// fixture of the soak.
var faultTests = selection{
	"cache": {"nearsearch", "outboxsearch", "ringchange_search", "sqlsearch", "tokensearch"},
	"cmd/ringside": {
		"cacheloss", "database", "databasewarnings", "doctorscript", "initsql", "loadtestsql", "near",
		"TestCacheChangesThatAreRefused", "TestDoctorWithPostgreSQL", "TestLoadtestOfACluster", "TestWaitWaitsForItsTurn",
	},
	"cmd/ringside/internal/timeline": {"timeline"},
	"examples":                       {"examples", "tutorial", "TestTheReadmeAndTheDemoRunAsPrinted"},
	"membership":                     {"churn", "fifty"},
	"internal/local/realpg":          {"server"},
	"internal/rig/runner":            {"TestCILeavesNoTestOut"},
	"internal/sql/plan":              {"cost"},
	"loadtest":                       {"rivals", "run"},
	"ring":                           {"naive"},
	"shard":                          {"move_search"},
	"shard/cdc":                      {"cleanup", "failure", "settings"},
	"shard/mover": {
		"compare", "cutover", "failover", "indexer", "key", "lost", "pager", "stall", "takeover",
		"TestAFormerOwnerNamesThePresentOne",
	},
	"shard/origin":              {"bulkload", "contention", "diagnosis", "down", "failover", "overload"},
	"sidecar":                   {"balancer"},
	"sidecar/handover":          {"explore", "storm"},
	"sidecar/internal/balancer": {"simulation"},
	"sidecar/internal/rows":     {"batch", "outbox", "ringchange"},
	"sidecar/proxy": {
		"faults", "info", "infodatabase", "nearsearch", "stall", "storm", "tls", "trackingfaults", "trickle",
	},
	"systemtest/engine": {"concurrent"},
}

// isBasic reports whether `make test` runs a test. file is its path from the module's root.
func isBasic(file, test string) bool {
	if drivesProgram(filepath.Dir(file)) {
		return basicSystemTests.has(file, test)
	}
	return !faultTests.has(file, test)
}

// drivesProgram reports whether a package has system tests of the real binary.
func drivesProgram(dir string) bool {
	return strings.HasPrefix(dir, "systemtest") && dir != "systemtest/engine" && dir != "systemtest/history"
}
