package bootstrap

import (
	"fmt"
	"slices"
	"strings"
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

func TestTheListHidesNoKeys(t *testing.T) {
	caches := []topology.Cache{{Name: "c1"}, {Name: "c2"}, {Name: "c3"}}
	// One letter for each server: k has keys, . has none, ? has not answered. The list says c1.
	for letters, want := range map[string]string{
		"...": "c1", "k..": "c1", ".k.": "c2", "kk.": "c1", ".kk": "c1",
		"?..": "c1", "k?.": "c1", "..?": "", ".k?": "", "?k.": "",
	} {
		survey := databases.Survey{}
		for i, letter := range letters {
			if letter != '?' {
				keys := int64(strings.Count(string(letter), "k"))
				survey[caches[i].Name] = databases.Server{Keys: [topology.Databases]int64{keys, keys}}
			}
		}
		got := followKeys([]topology.Database{{Number: 0, Server: "c1"}, {Number: 1, Server: "c1"}}, survey, caches)
		if got[0].Server != "c1" || got[1].Server != want || (got[1].Wanted == "c1") != (want == "") {
			t.Errorf("%s: %+v, want database 1 on %q", letters, got, want)
		}
	}
}

func TestDatabaseWarning(t *testing.T) {
	top, err := topology.FoundWith("id", []topology.Cache{
		{Name: "old", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1},
		{Name: "new", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
	}, nil, []topology.Database{{Number: 1, Server: "old"}, {Number: 2, Wanted: "new"}}, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		n                     int
		server, message, cure string
	}{
		{1, "old", "", ""},
		{1, "new", "its keys are on old", "ringside database move 1 --to new, or change the file"},
		{2, "new", "cannot be used until", "bring them back or, if they have none, ringside database move 2 --to new"},
		{0, "gone", "is not the cluster's", "change the file: the cluster has no cache server gone"},
	} {
		message, cure := databaseWarning(top, test.n, test.server)
		if !strings.Contains(message, test.message) || (message == "") != (cure == "") || cure != test.cure {
			t.Errorf("%+v: %q, %q", test, message, cure)
		}
	}
}
