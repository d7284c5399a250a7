// Package forecast estimates how much of a database's time cached results would save, from pg_stat_statements and the
// system catalogs. ringside need not be installed there. docs/reference/caching.md says what users see.
//
// Read takes a Sample in one read-only transaction. Of is pure, and turns that into a Report:
//
//  1. workload.go classifies each statement by the sidecar's own rules (internal/sql/cacheable, internal/sql/plan).
//  2. cost.go adds the time that pg_stat_statements does not count: that of calls, planning, commits and new sessions.
//  3. tables.go keys and pauses the tables as a sidecar would (internal/cachepolicy), and hits.go estimates how often
//     each read finds its result.
//  4. outcome.go sums that up, once for each of the two sets of assumptions below. The two sums give the range.
//  5. standby.go moves the slow misses to a standby, for a second range.
//
// # The model
//
// A read has as many results as its most selective compared column has values. At the low end, the values of several
// columns multiply, and a list, a search term or the bound of a timestamp never repeats (inputs.go). Clients ask for
// the results by Zipf's law. A result is lost by a write of its tables or keyed values, and at the end of its life.
// Writes are followed through views, cascading deletes, triggers and functions.
//
// A read hits only at READ COMMITTED. The statistics do not link statements to transactions or sessions. So
// transactions.go estimates the share of the reads under a level that BEGIN or SET TRANSACTION names, and isolation.go
// estimates the default level of each role.
//
// Behind a sidecar, SHOW costs the database nothing. Neither do SET, RESET and set_config for a session, unless they
// change the role. BEGIN, COMMIT and local settings are saved together with the reads of their transaction. The saving
// also includes that of pooling.
//
// # The assumptions
//
// The statistics do not show the following, so the model runs once with each column (assumptions.go):
//
//	assumption                                                  low end              high end
//	the exponent of Zipf's law                                  0.5                  1.1
//	the traffic falls into this part of the counted time        all of it            a quarter
//	writes come between the reads                               evenly, so that      at random
//	                                                            each costs a miss
//	a list, a search term, or a timestamp in a range condition  never repeats        repeats
//	the values of several compared columns                      combine freely       follow from the most selective
//	a default above READ COMMITTED that only some of a role's   holds for all of     holds for none
//	sessions set                                                its reads
//	reads that follow a write in its transaction                3                    1
//	reads in an explicit transaction, on average at most        20                   5
//	writes in such a transaction, if it has any                 1                    3
//	a commit of a cached table costs so many simple reads more  5                    2
//	what still reaches the database gets slower by              15%                  nothing
//	ringside's polls and WAL reader cost, each second           19 ms                8 ms
//
// # The range and the verdict
//
// The range adds 10 points on each side of the two sums, for the error of the costs. If it is then wider than 30
// points, it is cut to its middle 30. A note gives the two sums if they lie further apart than that. The verdict
// considers the two sums as well as the range, so cutting the range never makes the verdict more certain.
//
// # What the model was checked against
//
// The check used two unchanged applications with synthetic data, to which the model was not fitted. Their forecasts
// were saved before their savings were measured. Four clients sent requests with Zipf's popularity and 3 to 5% writes,
// both directly and through ringside. The saving is that of the whole primary's CPU time, with fsync off:
//
//	application                     forecast     measured
//	DAViCal 1.1                     13 to 43%    57%
//	DAViCal 1.1, with a standby     13 to 43%    58%
//	HyperKitty 1.3                  -17 to 13%   2%
//	HyperKitty 1.3, with a standby  28 to 58%    54%
//
// DAViCal saved more than its forecast. It connects for each request, and its gain is that of pooling. Each measurement
// is one run on a busy machine, so the CPU times are uncertain by about a quarter. The repository has no program that
// repeats them. The 8 to 19 ms for the polls and the WAL reader come from the trials with such applications too.
//
// # What the model cannot see
//
// An answer of more than 1,000 rows is taken to be too large for the cache. The model does not see values with words
// such as "now", pipelines, dynamic SQL, or the limits on memory. It does not see an isolation level that a client
// gives in its connection string or by set_config either. On a server that is short of CPUs it estimates too little,
// because the execution time includes waits.
//
// # Invariants
//
// The package changes nothing, and takes no lock of the application's tables. It runs no statement of the application,
// and shows none with its values.
package forecast
