// Command scattercost measures what statements across three shards cost through the SQL endpoint, and says which of its
// bounds are met. docs/design/benchmarks.md has the results. `make bench` runs it.
//
// The endpoint and direct connections take turns, round by round. A ratio is the median of the rounds' ratios. --scale
// multiplies the number of rows in every table.
//
// Everything runs on 127.0.0.1 and is stopped, each process by its id, when the program ends. The sidecar is asked over
// the wire only.
package main
