package pgwire

import "testing"

func TestLoopsInUse(t *testing.T) {
	for _, c := range []struct{ loops, clients, slots, want int }{
		{8, 1, 45, 1}, {8, 16, 45, 1}, {8, 17, 45, 2}, {8, 1000, 45, 8}, {8, 1000, 20, 5}, {8, 1000, 7, 1}, {8, 1000, 0, 1},
		{1, 1000, 45, 1},
	} {
		if got := loopsInUse(c.loops, c.clients, c.slots); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
