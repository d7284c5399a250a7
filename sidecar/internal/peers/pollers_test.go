package peers

import (
	"testing"

	"ringside/membership"
)

func TestTheFirstSidecarsOfEachKindPoll(t *testing.T) {
	for name, c := range map[string]struct {
		change func(first *membership.Member)
		want   bool
	}{
		"three like it come first": {func(*membership.Member) {}, false},
		"one is dead":              {func(m *membership.Member) { m.State = membership.Dead }, true},
		"one has a later name":     {func(m *membership.Member) { m.Name = "e" }, true},
		"one is of an older build": {func(m *membership.Member) { m.Meta.Revision-- }, true},
		"one lacks the SQL port":   {func(m *membership.Member) { m.Meta.SQL = false }, true},
		"one has other keyspaces":  {func(m *membership.Member) { m.Meta.Keyspaces = "fewer" }, true},
	} {
		meta := membership.Meta{Revision: revision, SQL: true, Keyspaces: "all"}
		all := []membership.Member{
			{Name: "a", Meta: meta}, {Name: "b", Meta: meta}, {Name: "c", Meta: meta}, {Name: "d", Meta: meta, Self: true},
		}
		c.change(&all[0])
		if got := polls(all); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
