// Package copying takes COPY apart for tables that are spread over shards. It does no I/O.
//
// Parse reads a statement. For COPY FROM, Load plans it, and a Splitter finds the rows in the client's data and their
// shard keys. A Stream puts together the data for one shard, and translates the line numbers in that shard's errors
// back. COPY TO is run as a query, whose rows Output formats.
//
// # Invariants
//
//   - A Splitter ends a row, and reads a field, exactly where the server does, however the data is cut into messages.
//   - It validates only what a shard cannot: line ends and the end-of-data marker, which do not reach the shards as
//     they were sent. Any other fault stays in its row, so that a shard reports it in the server's own words.
//   - Memory is bounded by the longest row, and nothing is allocated for a row.
package copying
