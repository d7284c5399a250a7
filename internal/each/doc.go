// Package each has the loops over a slice that package slices lacks.
package each
