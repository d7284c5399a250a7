package tables

import (
	"reflect"
	"slices"

	"ringside/internal/enrolment"
	"ringside/sidecar/topology"
)

// ChangeResults returns the topology that follows t by a change of its cached tables, or t if nothing changes.
func ChangeResults(t *topology.Topology, change func(*enrolment.Results)) (*topology.Topology, error) {
	before, next := t.Content().Results, t.Content()
	change(&next.Results)
	if reflect.DeepEqual(before, next.Results) {
		return t, nil
	}
	next.Epoch++
	if !slices.Equal(before.Tables, next.Results.Tables) {
		next.Results.Since = next.Epoch
	}
	return topology.New(next)
}
