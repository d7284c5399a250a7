package commit

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/shard/origin"
)

// Guards P10: several writers commit atomically, or the transaction is refused.
func TestPlanCommit(t *testing.T) {
	// A branch is described by letters.
	describe := func(letters string) observed {
		has := func(letter string) bool { return strings.Contains(letters, letter) }
		f := observed{BranchFacts: BranchFacts{Home: has("h")}, BranchState: origin.BranchState{
			Wrote: has("w") || has("d"), Serializable: has("s"), HasRoom: !has("0"),
		}}
		for letter, effects := range map[string]bind.Effects{
			"w": bind.Writes, "d": bind.Alters, "c": bind.DeclaresCursor | bind.SessionState,
		} {
			if has(letter) {
				f.Effects |= effects
			}
		}
		if has("g") {
			f.LackingGrant = "grant app to ringside"
		}
		return f
	}
	for _, c := range []struct{ name, branches, want string }{
		{"readers", "h0 0 0", "[]"},
		{"one writer needs no room", "h0 w0g 0", "[1]"},
		{"the home shard decides", "w wh w", "[1 0 2]"},
		{"unless it has not written", "h w w", "[1 2]"},
		{"or another has a held cursor", "wh wc", "[1 0]"},
		{"the deciding shard needs no room", "wh0g w", "[0 1]"},
		{"no room", "wh w w0", "no room"},
		{"no right to finish", "wh wg", "0A000"},
		{"DDL in two phases", "d dh", "[1 0]"},
		{"DDL without room", "d0 d dh", "no room"},
		{"a migration without the right to finish", "dwh dg", "0A000"},
		{"a migration that changes sharded rows", "dh dw0", "no room"},
		{"serializable readers", "hs s", "[]"},
		{"a serializable writer that has read elsewhere", "whs s", "0A000"},
		{"serializable DDL", "dhs ds", "[0 1]"},
	} {
		var branches []observed
		for letters := range strings.FieldsSeq(c.branches) {
			b := describe(letters)
			b.shard = fmt.Sprint(len(branches))
			branches = append(branches, b)
		}
		p, err := planByStates(branches)
		got := fmt.Sprint(p.Writers)
		if _, noRoom := err.(noRoomError); noRoom {
			got = "no room"
		} else if err != nil {
			got = sqlerr.StateOf(err)
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
