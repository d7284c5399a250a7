package evloop

import (
	"testing"

	"ringside/internal/rig"
)

func TestPeekShowsUnreadInputAndLeavesIt(t *testing.T) {
	l := startLoop(t, Config{})
	got := make(chan string, 10)
	conns := make(chan *Conn, 1)
	peer := connectTo(t, serve(t, l, func() Handler {
		return &hooks{
			open: func(c *Conn) { conns <- c },
			data: func(c *Conn, in []byte) int {
				got <- string(in)
				c.PauseRead()
				return 1
			},
		}
	}))
	send(t, peer, "abc")
	c := await(t, "the connection", conns)
	await(t, "data", got)
	peek := func(limit int) (s string) {
		on(t, l, func() { s = string(c.Peek(make([]byte, limit))) })
		return s
	}
	if s := peek(10); s != "bc" {
		t.Errorf("while the kernel holds nothing: %q", s)
	}
	send(t, peer, "de")
	rig.Await(t, "the kernel holds the rest", func() bool { return peek(10) == "bcde" })
	for limit, want := range map[int]string{1: "b", 2: "bc", 3: "bcd", 10: "bcde"} {
		if s := peek(limit); s != want {
			t.Errorf("%d bytes: %q, want %q", limit, s, want)
		}
	}
}
