package topology

import (
	"strings"
	"testing"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// withHomeTable returns a cluster whose home shard is not the first by name, and has the home table public.films.
func withHomeTable(t *testing.T) (first *Topology, ok func(*Topology, error) *Topology) {
	ok = func(next *Topology, err error) *Topology {
		t.Helper()
		if err == nil {
			next, err = Decode(next.Encode())
		}
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	first = ok(Found("id", []Cache{{Name: "c1", Addr: "10.0.0.1:6379", Weight: 1, RunID: "r", Gen: 1}},
		[]Shard{{Name: "s2", DSN: "b", Weight: 1}, {Name: "s1", DSN: "a", Weight: 1}}, false))
	return ok(WithTables(first, []Table{
		{Name: "public.films", Visible: true, Kind: HomeTable},
		{Name: "public.users", Visible: true, Kind: ShardedTable, Column: "id"},
	})), ok
}

func TestTheRowsOfAHomeTableAreOnTheHomeShard(t *testing.T) {
	first, ok := withHomeTable(t)
	grown := ok(AddShard(first, Shard{Name: "s0", DSN: "c"}))
	vnode := grown.Owned("s1")[0]
	for table, want := range map[string]string{"films": "s2", "public.films": "s2", "other.films": "s1", "users": "s1"} {
		k := keyspace.Key{Keyspace: &keyspace.Keyspace{Table: table}, ShardVnode: vnode}
		if got := grown.Shards[grown.RowShard(&k)].Name; got != want {
			t.Errorf("a row of %s is on %s, want %s", table, got, want)
		}
	}
}

// A flush renames the entries that it concerns and no others, and freezes their writers while the names change.
func TestWhichRowsAFlushConcerns(t *testing.T) {
	first, ok := withHomeTable(t)
	onS1, onS2 := first.Owned("s1")[0], first.Owned("s2")[0]
	film, user := &keyspace.Keyspace{Name: "film", Table: "films"}, &keyspace.Keyspace{Name: "user", Table: "users"}
	rows := []Row{{film, 0, onS1}, {film, 0, onS2}, {user, 0, onS1}, {user, 0, onS2}}
	sharded := Table{Name: "public.films", Visible: true, Kind: ShardedTable, Column: "id"}
	preparing := Table{Name: "public.films", Visible: true, Kind: HomeTable, Step: TablePreparing}
	for name, c := range map[string]struct {
		next *Topology
		want [4]bool
	}{
		"the home shard":  {ok(RaiseFlush(first, "s2")), [4]bool{true, true, false, true}},
		"another shard":   {ok(RaiseFlush(first, "s1")), [4]bool{false, false, true, false}},
		"a home keyspace": {ok(FlushKeyspaces(first, "film")), [4]bool{true, true, false, false}},
		"a keyspace":      {ok(FlushKeyspaces(first, "user")), [4]bool{false, false, true, true}},
		"another kind":    {ok(SetTables(first, sharded)), [4]bool{true, true, false, false}},
		"only a step":     {ok(SetTables(first, preparing)), [4]bool{}},
	} {
		if got := c.next.ChangesRows(1); got != (c.want != [4]bool{}) {
			t.Errorf("%s: ChangesRows is %v", name, got)
		}
		for i, r := range rows {
			renamed := c.next.RowFlush(r) > first.RowFlush(r)
			frozen := c.next.RowCopies(shard.View{Epoch: 2, Phase: shard.Preparing, From: 1}, r).Frozen
			if renamed != c.want[i] || frozen != c.want[i] {
				t.Errorf("%s, row %d: renamed %v, frozen %v, want %v", name, i, renamed, frozen, c.want[i])
			}
			covered := false
			for _, ks := range c.next.StandIns() {
				covered = covered || c.next.RowFlush(Row{ks, 0, r.ShardVnode}) == c.next.RowFlush(r)
			}
			if !covered {
				t.Errorf("%s, row %d: no stand-in has its flush generation", name, i)
			}
		}
	}
}

// The released build refuses a topology with a field that it does not know.
func TestFormat1RecordsNoTable(t *testing.T) {
	first, err := Bootstrap([]Cache{{Name: "c1", Addr: "10.0.0.1:6379", Weight: 1}}, []Shard{{Name: "s1", DSN: "a", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := SetTables(first, Table{Name: "public.t", Kind: HomeTable}); err == nil || !strings.Contains(err.Error(), "cluster upgrade") {
		t.Errorf("SetTables: %v", err)
	}
	next, err := FlushKeyspaces(first, "user")
	if err == nil {
		next, err = AddShard(next, Shard{Name: "s0", DSN: "b"})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range []string{`"home"`, `"tables"`, `"flushes"`, `"direct_dsn"`} {
		if strings.Contains(string(next.JSON()), field) {
			t.Errorf("it has the field %s", field)
		}
	}
	if got := next.Flush(0); got != 2 {
		t.Errorf("the flush generation is %d, want 2", got)
	}
}
