// Package bench runs the benchmark programs below loadtest. A program declares its flags and measures; the runner gives
// it the binary, clusters, interleaved rounds, CPU accounting, latency, pgbench and sysbench. Package gauge, whose API
// is public, parses the flags and prints the report.
//
// Invariants:
//   - Whatever a Runner has started is stopped when the program ends, in reverse order, also after a failed start.
//   - A ratio is the median of the rounds' ratios, so that a disturbance of the machine affects both of its sides.
//
// The package imports nothing that serves clients, so it can measure any build.
package bench
