package tables

import (
	"testing"

	"ringside/sidecar/topology"
)

// Guards T7: a failure takes back a first copy, and leaves a reference table what it is.
func TestTheStepsOfAReferenceTable(t *testing.T) {
	first := topology.Table{Kind: topology.HomeTable, Step: topology.TableReplicating}
	repair := topology.Table{Kind: topology.ReferenceTable, Step: topology.TableReplicating}
	for i, c := range []struct{ got, want topology.Table }{
		{following(first), topology.Table{Kind: topology.ReferenceTable}},
		{cancelled(first, "why"), topology.Table{Kind: topology.HomeTable, Step: topology.TableReleasing, Failure: "why"}},
		{following(cancelled(first, "why")), topology.Table{Kind: topology.HomeTable, Failure: "why"}},
		{cancelled(repair, "why"), topology.Table{Kind: topology.ReferenceTable, Failure: "why"}},
	} {
		if c.got != c.want {
			t.Errorf("%d: got %+v, want %+v", i, c.got, c.want)
		}
	}
}
