package main

import (
	"slices"
	"strings"
)

// basicSystemFiles has, by package, the files of system tests that `make test` runs, without _test.go. Most share a
// cluster. None may need git's history or failpoints.
var basicSystemFiles = map[string][]string{
	"systemtest":      {"clients", "commands", "config", "goredis", "rows"},
	"systemtest/keys": {"database"},                                                          // a ring change
	"systemtest/sql":  {"differential_answer", "idorder", "move_traffic", "pgx", "protocol"}, // the SQL port, and a move
}

// faultFiles has the files of package tests that only `make test-faults` runs. They inject faults, or take long.
var faultFiles = map[string][]string{
	"cache":                 {"nearsearch", "outboxsearch", "ringchange_search", "sqlsearch", "tokensearch"},
	"examples":              {"examples", "tutorial"},
	"membership":            {"churn", "fifty"},
	"internal/sql/plan":     {"cost"},
	"ring":                  {"naive"},
	"shard":                 {"move_search"},
	"shard/cdc":             {"failure"},
	"shard/mover":           {"compare", "cutover", "failover", "indexer", "key", "lost", "stall", "takeover"},
	"shard/origin":          {"bulkload", "contention", "down", "failover", "overload"},
	"sidecar/handover":      {"explore", "storm"},
	"sidecar/internal/rows": {"batch", "outbox", "ringchange"},
	"sidecar/proxy":         {"faults", "nearsearch", "stall", "storm", "trackingfaults", "trickle"},
	"systemtest/engine":     {"concurrent"},
}

// isBasic reports whether `make test` runs the tests of a file.
func isBasic(dir, file string) bool {
	name := strings.TrimSuffix(file, "_test.go")
	if drivesProgram(dir) {
		return slices.Contains(basicSystemFiles[dir], name)
	}
	return !slices.Contains(faultFiles[dir], name)
}

// drivesProgram reports whether a package has system tests of the real binary.
func drivesProgram(dir string) bool {
	return strings.HasPrefix(dir, "systemtest") && dir != "systemtest/engine" && dir != "systemtest/history"
}
