// Package testtier divides the tests into two tiers. `make test` runs all of them. `make test-fast` passes -short,
// which leaves out those that call Slow.
package testtier
