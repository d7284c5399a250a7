package origin

import "testing"

func TestWhenAServerLacksSynchronousStandbys(t *testing.T) {
	for _, c := range []struct {
		setting string
		senders []string
		lacks   bool
	}{
		{"", nil, false},
		{"b", nil, true},
		{"b", []string{"B"}, false},
		{"a, b", []string{"b"}, false},
		{"a, b", []string{"c"}, true},
		{`"pg-1", "say ""x"""`, []string{`say "x"`}, false},
		{"*", []string{walReaderName}, true},
		{"*", []string{walReaderName, "a"}, false},
		{"2 (a, b, c)", []string{"a", "d"}, true},
		{"ANY 2 (a,b,c)", []string{"a", "c"}, false},
		{`first 1("pg-1")`, []string{"pg-1"}, false},
		{"first_standby", []string{"first_standby"}, false},
	} {
		if got := lacksStandbys(c.setting, c.senders); got != c.lacks {
			t.Errorf("%s with %q: lacks = %v", c.setting, c.senders, got)
		}
	}
}
