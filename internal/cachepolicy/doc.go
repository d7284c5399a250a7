// Package cachepolicy has the rules by which ringside adapts the result cache to the traffic:
//
//	columns.go  by which columns to key a table
//	pause.go    whether a table's hits are worth the cost of its writes
//	life.go     the default and the proposed life of a result
//	standby.go  from which cost a statement that misses runs on a standby
//
// All functions are pure. The sidecar gives them measured counts, and the forecast of ringside doctor gives them
// estimates, so both decide alike. docs/reference/caching.md says what users see.
package cachepolicy
