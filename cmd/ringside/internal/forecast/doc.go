// Package forecast estimates how much of a database's time cached results would save, from pg_stat_statements and the
// system catalogs. ringside need not be installed there.
//
// Read takes a Sample in one read-only transaction. Of is pure, and turns that into a Report:
//
//  1. workload.go judges each statement by the sidecar's own rules (internal/sql/cacheable, internal/sql/plan).
//  2. cost.go adds the time that pg_stat_statements does not count.
//  3. tables.go keys and pauses the tables as a sidecar would (internal/cachepolicy), and hits.go estimates how often
//     each read finds its result.
//  4. outcome.go sums that up, once for each set of assumptions in assumptions.go. Those stand for what the statistics
//     cannot show, such as whether values repeat. The two sums give the range.
//  5. standby.go moves the slow misses to a standby, for a second range.
//
// # The model
//
// A read has as many results as its most selective compared column has values. At the low end, the values of several
// columns multiply, and a list, a search term or the bound of a timestamp never repeats (inputs.go). Each result is
// read by Zipf's law, and lost by the writes of its tables or keyed values, and at the end of its life. Writes are
// followed through views, cascading deletes, triggers and functions. cost.go has the times that the model assumes.
//
// A read hits only at READ COMMITTED. The statistics do not link statements to transactions or sessions, so
// transactions.go estimates the share of the reads under a level that BEGIN or SET TRANSACTION names, and isolation.go
// the default of each role. A level that a client gives in its start-up packet or by set_config is not seen.
//
// SHOW, and SET, RESET and set_config for a session, cost the database nothing, unless they change the role. BEGIN,
// COMMIT and local settings are spared with the reads of their transaction.
//
// # Invariants
//
// The package changes nothing, and takes no lock of the application's tables. It runs no statement of the application,
// and shows none with its values. The range is at most 30 points wide, and a note says if it was cut to that.
package forecast
