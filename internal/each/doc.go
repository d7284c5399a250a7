// Package each has the loops over a slice that package slices lacks. It imports nothing of this module.
package each
