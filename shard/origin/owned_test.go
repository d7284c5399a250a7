package origin

import (
	"errors"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// rowFixture is a fixture whose role is no superuser, and whose fleet knows the keyspaces that it serves.
type rowFixture struct {
	*fixture
	set *keyspace.Set
}

// newRowFixture makes the tables as the database's owner. Each keyspace is "pattern table", or "pattern table
// shard_by", and is named by the pattern's prefix. with is added to CREATE DATABASE.
func newRowFixture(t *testing.T, cfg Config, with string, keyspaces []string, tables ...string) rowFixture {
	t.Helper()
	cfg.Keyspaces = keyspaceSet(t, keyspaces...)
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{With: with})
	return rowFixture{fixtureAt(t, db.DSN, cfg, tables...), cfg.Keyspaces}
}

func keyspaceSet(t *testing.T, keyspaces ...string) *keyspace.Set {
	t.Helper()
	var compiled []*keyspace.Keyspace
	for _, text := range keyspaces {
		parts := append(strings.Fields(text), "")
		name, _, _ := strings.Cut(parts[0], ":")
		compiled = append(compiled, compile(t, keyspace.Spec{Name: name, Pattern: parts[0], Table: parts[1], ShardBy: parts[2]}))
	}
	set, err := keyspace.NewSet(compiled)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func (f rowFixture) key(text string) keyspace.Key {
	f.t.Helper()
	name, _, _ := strings.Cut(text, ":")
	return key(f.t, f.set.ByName(name), text)
}

// told is an error as a client would see it, with the first word only for those that will not pass.
func told(err error) string {
	if _, bad := errors.AsType[*shard.BadRowError](err); bad {
		return "BADROW " + err.Error()
	}
	return "error " + err.Error()
}

// get loads keys of one keyspace together, and returns for each its row, "nil" or its error.
func (f rowFixture) get(texts ...string) []string {
	f.t.Helper()
	var keys []keyspace.Key
	for _, text := range texts {
		keys = append(keys, f.key(text))
	}
	rows, _, err := f.Load(f.t.Context(), "s1", keys[0].Keyspace, keys)
	got := make([]string, len(keys))
	for i := range got {
		switch {
		case err != nil:
			got[i] = told(err)
		case rows[i].Err != nil:
			got[i] = told(rows[i].Err)
		case rows[i].Found:
			got[i] = string(rows[i].Body)
		default:
			got[i] = "nil"
		}
	}
	return got
}

// do carries out "GET key", "SET key json", "NX key json", "XX key json", "HSET key column text", "INCR key column",
// "KEEP key column" (an increment by 0) or "DEL key". A write's result is "inserted", "changed", "nothing" or its
// error.
func (f rowFixture) do(command string) string {
	f.t.Helper()
	words := append(strings.SplitN(command, " ", 3), "")
	op := keyspace.Op{Key: f.key(words[1])}
	switch words[0] {
	case "GET":
		return f.get(words[1])[0]
	case "SET", "NX", "XX":
		op.Kind = map[string]keyspace.OpKind{"SET": keyspace.Upsert, "NX": keyspace.Insert, "XX": keyspace.Update}[words[0]]
		op.Columns = columns(f.t, words[2])
	case "HSET":
		name, text, _ := strings.Cut(words[2], " ")
		c, err := keyspace.TextColumn(name, []byte(text))
		if err != nil {
			f.t.Fatal(err)
		}
		op.Columns = []keyspace.Column{c}
	case "INCR":
		op.Kind, op.Column, op.Delta = keyspace.Increment, words[2], 1
	case "KEEP":
		op.Kind, op.Column = keyspace.Increment, words[2]
	case "DEL":
		op.Kind = keyspace.Delete
	default:
		f.t.Fatalf("unknown command %q", command)
	}
	switch out, err := f.Write(f.t.Context(), "s1", at, op, nil); {
	case err != nil:
		return told(err)
	case out.Inserted:
		return "inserted"
	case out.Applied:
		return "changed"
	}
	return "nothing"
}

// want checks the result of a command. "BADROW text" stands for a refusal that contains text.
func (f rowFixture) want(command, want string) {
	f.t.Helper()
	if got := f.do(command); !resultIs(got, want) {
		f.t.Errorf("%s:\ngot  %.300s\nwant %s", command, got, want)
	}
}

func resultIs(got, want string) bool {
	if part, refusal := strings.CutPrefix(want, "BADROW "); refusal {
		return strings.HasPrefix(got, "BADROW ") && strings.Contains(got, part)
	}
	return got == want
}

func (f rowFixture) wantSQL(query, want string) {
	f.t.Helper()
	if got := f.text(query); got != want {
		f.t.Errorf("%s:\ngot  %s\nwant %s", query, got, want)
	}
}

// wantProblems checks Fleet.Problems after a check of all keyspaces, which must pass. Each is "keyspace: text".
func (f rowFixture) wantProblems(want ...string) {
	f.t.Helper()
	for _, ks := range f.set.Keyspaces() {
		if err := f.CheckTable(f.t.Context(), "s1", ks); err != nil {
			f.t.Errorf("keyspace %s would not start: %v", ks.Name, err)
		}
	}
	got := f.Problems()
	if len(got) != len(want) {
		f.t.Fatalf("problems: got %v, want %q", got, want)
	}
	for i, problem := range got {
		name, text, _ := strings.Cut(want[i], ": ")
		if problem.Shard != "s1" || problem.Keyspace != name || !strings.Contains(problem.Reason, text) {
			f.t.Errorf("problem %d: got %v, want %s", i, problem, want[i])
		}
	}
}
