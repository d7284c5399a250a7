package bootstrap

import (
	"testing"

	"ringside/cache"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

func TestClusterOfMarkers(t *testing.T) {
	marked := func(text string, onlookers ...cache.Onlooker) handover.Sight {
		m, err := topology.ParseMarker(text)
		if err != nil {
			t.Fatal(err)
		}
		return handover.Sight{Marker: m, Onlookers: onlookers}
	}
	for name, test := range map[string]struct {
		c1, c2  handover.Sight
		format  int
		id      string
		running bool
	}{
		"new servers":                {marked(""), marked(""), 4, "", false},
		"another sidecar was first":  {marked(""), marked("1 id=a as=c2 of=us"), 2, "a", false},
		"its ring has changed":       {marked("4 id=a as=c1 of=us"), marked(""), 2, "a", true},
		"another label, or catalog":  {marked("1 id=a as=c1 of=them"), marked(""), 4, "", false},
		"a marker of format 1":       {marked("4"), marked(""), 1, "", true},
		"of format 3":                {marked("1 id=a+format3 as=c1 of=us+format3"), marked(""), 3, "a", false},
		"one has missed format 3":    {marked("4 id=a as=c1 of=us"), marked("4 id=a+format3 as=c2 of=us+format3"), 3, "a", true},
		"one has missed format 4":    {marked("4 id=a+format3 of=us+format3"), marked("4 id=a-format4 of=us-format4"), 4, "a", true},
		"one has missed the upgrade": {marked("4"), marked("5 id=a as=c2 of=us"), 2, "a", true},
		"a released sidecar probes":  {marked("", cache.Onlooker{Cluster: cache.NoID}), marked(""), 1, "", true},
		"it has not probed yet":      {handover.Sight{Callers: true}, marked(""), 1, "", true},
		"the marker was just lost":   {marked("", cache.Onlooker{Cluster: "a"}), handover.Sight{Callers: true}, 2, "a", true},
	} {
		got := clusterOfMarkers(map[string]handover.Sight{"c1": test.c1, "c2": test.c2}, "us")
		if got.Format != test.format || got.ID != test.id || got.running != test.running {
			t.Errorf("%s: %+v, running %v", name, got.Identity, got.running)
		}
	}
}
