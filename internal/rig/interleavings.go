package rig

import "slices"

// Interleavings returns every order of the steps of some actors in which each actor keeps its own order. A step is one
// ASCII letter, so "ab" and "x" give abx, axb and xab.
func Interleavings(actors ...string) (orders []string) {
	for i, steps := range actors {
		if steps == "" {
			continue
		}
		rest := slices.Clone(actors)
		rest[i] = steps[1:]
		for _, order := range Interleavings(rest...) {
			orders = append(orders, steps[:1]+order)
		}
	}
	if orders == nil {
		return []string{""}
	}
	return orders
}
