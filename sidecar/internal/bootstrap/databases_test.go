package bootstrap

import (
	"fmt"
	"slices"
	"testing"

	"ringside/sidecar/internal/databases"
	"ringside/sidecar/topology"
)

func TestFirstDatabases(t *testing.T) {
	survey := databases.Survey{
		"c1": {Keys: [topology.Databases]int64{0: 1, 1: 1, 3: 1}},
		"c2": {Keys: [topology.Databases]int64{2: 1, 3: 1}},
	}
	listed := []topology.Database{{Number: 0, Server: "c2"}, {Number: 2, Server: "c1"}, {Number: 4, Server: "c1"}}
	for name, test := range map[string]struct {
		listed             []topology.Database
		complete, ringLost bool
		want               string
	}{
		"by their keys":              {nil, true, false, "[1=c1 2=c2]"},
		"a server has not answered":  {listed, false, false, "[0=c2 2=c1 4=c1]"},
		"the list comes first":       {listed, true, false, "[0=c2 1=c1 2=c1 4=c1]"},
		"but not after a lost ring":  {listed, true, true, "[0=c2 1=c1 2=c2 4=c1]"},
		"nor if keys may be unknown": {listed, false, true, "[0=c2]"},
	} {
		var got []string
		for _, d := range firstDatabases(test.listed, survey, test.complete, test.ringLost) {
			got = append(got, fmt.Sprint(d.Number, "=", d.Server))
		}
		if slices.Sort(got); fmt.Sprint(got) != test.want {
			t.Errorf("%s: %v, want %s", name, got, test.want)
		}
	}
}
