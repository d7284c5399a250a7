package mover

import (
	"slices"
	"strings"
	"testing"
)

func TestTheDifferenceOfACopy(t *testing.T) {
	rows := func(text string) func() *keyedHash { // each a key of one letter, and its hash
		fields := strings.Fields(text)
		return func() *keyedHash {
			if len(fields) == 0 {
				return nil
			}
			row := &keyedHash{[]byte(fields[0][:1]), int64(fields[0][1])}
			fields = fields[1:]
			return row
		}
	}
	for _, c := range []struct{ home, there, want string }{
		{"", "", ""},
		{"a1 b1", "a1 b1", ""},
		{"a1 b1 c1 d1", "", "4 missing, key a b c ..."},
		{"b1", "a1 b1 c1", "2 extra, key a c"},
		{"a1 c1 d1", "b1 c2 d1", "1 missing, key a; 1 extra, key b; 1 with other values, key c"},
	} {
		if got := compareSorted(rows(c.home), rows(c.there)).String(); got != c.want {
			t.Errorf("%q and %q: got %q, want %q", c.home, c.there, got, c.want)
		}
	}
}

// Guards R3: a copy counts only if both shards list it.
func TestWhichCopiesAShardLacks(t *testing.T) {
	listed := []string{"s2"}
	home := []copyState{
		{"both", true, true, listed}, {"recreated", true, true, listed}, {"removed", true, true, nil}, {Table: "dropped"},
	}
	there := []copyState{
		{"both", true, true, listed}, {"recreated", true, false, nil}, {"removed", true, true, listed}, {Table: "dropped"},
	}
	if got := withoutCopy("s2", home, there); !slices.Equal(got, []string{"recreated", "removed"}) {
		t.Errorf("it lacks %q", got)
	}
	if got := withoutCopy("s2", home, nil); !slices.Equal(got, []string{"removed"}) {
		t.Errorf("unasked, it lacks %q", got)
	}
	for owns, want := range map[bool]int{true: 2, false: 0} {
		if copied, faults := copyFaults("s2", owns, home, there); len(faults) != want || len(copied) != 1 {
			t.Errorf("owning %t, it has %q and the faults %q", owns, copied, faults)
		}
	}
}

// See the interleaving in replica.checkRows.
func TestACopyThatArrivesDuringACheckIsNotTakenForTheUsersRows(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 0, `create table cities (id int primary key, visits int)`)
	pair := replica{shardSession{"s1", true, r.sql["s1"]}, shardSession{"s2", false, r.sql["s2"]}}
	tables := []string{"public.cities"}
	before, err := pair.to.references(t.Context(), tables)
	if err != nil {
		t.Fatal(err)
	}
	r.exec("s1", `insert into cities values (1, 1)`)
	r.exec("s2", `insert into cities values (1, 0)`)
	if err := pair.checkRows(t.Context(), &before[0]); err == nil || !strings.Contains(err.Error(), "would replace") {
		t.Errorf("the user's rows: %v", err)
	}
	if err := pair.to.exec(t.Context(), listCopiesSQL, tables, "s2"); err != nil {
		t.Fatal(err)
	}
	if err := pair.checkRows(t.Context(), &before[0]); err != nil {
		t.Errorf("a copy: %v", err)
	}
}
