package forecast

import "ringside/internal/pgcatalog"

// Sample is what one database says of its schema and its work.
type Sample struct {
	Database, Role string
	// Obstacle is set if pg_stat_statements cannot be read. The rest is then zero.
	Obstacle *Obstacle

	Seconds   float64 // for how long the entries have been counted
	Evictions int64   // how often the server has dropped rare entries since
	Entries   []Entry

	// Sessions and Transactions are those of pg_stat_database, which is reset at other times than the entries.
	Sessions, Transactions float64
	SessionSeconds         float64 // since that reset; 0: the server does not say

	Path    []string // the role's search path
	Catalog pgcatalog.Snapshot
	Sizes   map[uint32]Size // by the OID of a table
}

// Entry is a row of pg_stat_statements. Its times are totals, in milliseconds.
type Entry struct {
	Text   string // empty if the server has lost it
	Role   string // that has run it, after any SET ROLE
	Hidden bool   // it is another role's, and the server withholds the text
	// Strict says that its role's sessions start with a default level above READ COMMITTED.
	Strict             bool
	Calls, Rows        float64
	ExecTime, PlanTime float64
	Plans              float64 // 0 unless the server tracks planning
}

// Size is the planner's idea of a table.
type Size struct {
	Rows     float64
	Distinct map[string]float64 // the values in each column
	Hidden   bool               // the role may not read the table, and so Distinct has defaults
}

// Obstacle is why a database gives no forecast.
type Obstacle struct {
	Cause string
	Cure  []string // lines of text; commands are indented
}
