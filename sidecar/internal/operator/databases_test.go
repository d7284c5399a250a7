package operator

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/topology"
)

func threeCaches() []topology.Cache {
	return []topology.Cache{
		{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1}, {Name: "c2", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
		{Name: "c3", Addr: "h3:1", Weight: 1, RunID: "r3", Gen: 1},
	}
}

func withDatabases(t *testing.T, whole ...topology.Database) *topology.Topology {
	t.Helper()
	top, err := topology.FoundWith(topology.NewID(), threeCaches(), nil, whole, false)
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func format1(t *testing.T) *topology.Topology {
	t.Helper()
	top, err := topology.Bootstrap(threeCaches(), nil)
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func TestWholeDatabasesNeedFormat2(t *testing.T) {
	for n := range 2 {
		want := admin.Change{Verb: admin.MoveDatabase, Database: n, Name: "c1"}
		top, err := withServer(format1(t), want, nil)
		if err == nil {
			_, err = databaseChange(want)(top)
		}
		if _, refused := errors.AsType[*topology.Refusal](err); !refused || !strings.Contains(err.Error(), "ringside cluster upgrade") {
			t.Errorf("database %d: %v", n, err)
		}
	}
}

func TestUnusedWarning(t *testing.T) {
	survey := databases.Survey{"c1": {Keys: [topology.Databases]int64{0: 9, 1: 5, 3: 2}}, "c2": {Keys: [topology.Databases]int64{0: 9}}}
	const begin = "keys of databases that were never used through ringside stay behind on c1 "
	placed := withDatabases(t, topology.Database{Number: 1, Server: "c1"})
	for _, test := range []struct {
		top    *topology.Topology
		change admin.Change
		want   string
	}{
		{placed, admin.Change{Verb: admin.DrainCache, Name: "c2"}, ""},
		{placed, admin.Change{Verb: admin.RemoveCache, Name: "c1"}, begin + "(2 in database 3). To take them along: " +
			"`ringside cache add c1 h1:1 --weight 0 --wait`, then `ringside database move 3 --to SERVER`"},
		{format1(t), admin.Change{Verb: admin.DrainCache, Name: "c1"}, begin + "(5 in database 1, 2 in database 3). " +
			"To take them along: `ringside cluster upgrade`, then `ringside database move 1 --to SERVER`"},
	} {
		if got := unusedWarning(survey, test.top, test.change); got != test.want {
			t.Errorf("%+v: %s", test.change, got)
		}
	}
}

func TestHiddenKeysWarnings(t *testing.T) {
	some := databases.Server{Keys: [topology.Databases]int64{1: 5}}
	survey := databases.Survey{"c1": some, "c2": some, "c3": {Err: errors.New("refused")}}
	placed := withDatabases(t, topology.Database{Number: 1, Server: "c1"})
	if got := hiddenKeysWarnings(survey, withDatabases(t), placed, 1); !slices.Equal(got, []string{
		"the 5 keys that c2 has in database 1 stay there, and clients cannot read them",
		"c3 cannot be asked: any keys that it has in database 1 stay there, and clients cannot read them",
	}) {
		t.Errorf("%q", got)
	}
	if got := hiddenKeysWarnings(survey, placed, placed, 1); got != nil {
		t.Errorf("a database that has its server: %q", got)
	}
}

func TestServerOfHotKey(t *testing.T) {
	none, err := keyspace.NewSet(nil)
	if err != nil {
		t.Fatal(err)
	}
	spread, whole := withDatabases(t), withDatabases(t, topology.Database{Number: 0, Server: "c2"})
	long := strings.Repeat("x", sampledBytes)
	for _, key := range []string{"a", "b", "c", "d", "e", long} {
		if got := serverOfHotKey(whole, none, key); got != "c2" {
			t.Errorf("%s of a whole database is on %q", key, got)
		}
	}
	if got := serverOfHotKey(spread, none, long); got != "" {
		t.Errorf("the beginning of a key is on %q", got)
	}
	if got, want := serverOfHotKey(spread, none, "{a}"+long[3:]), serverOfHotKey(spread, none, "a"); got != want || got == "" {
		t.Errorf("the beginning of a key with a tag is on %q, want %q", got, want)
	}
}
