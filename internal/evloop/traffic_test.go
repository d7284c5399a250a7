package evloop

import "testing"

func TestTrafficIsThatOfAdoptedConnections(t *testing.T) {
	l := startLoop(t, Config{})
	addr := serve(t, l, echo)
	c := connectTo(t, addr)
	send(t, c, "hello")
	expect(t, c, "hello")

	// The loop is both ends of this connection, and counts one of them.
	echoed := make(chan struct{})
	on(t, l, func() {
		l.Dial("tcp", addr, 0, &hooks{data: func(c *Conn, in []byte) int {
			if len(in) < 3 {
				return 0
			}
			close(echoed)
			return len(in)
		}}).Write([]byte("abc"))
	})
	await(t, "the echo", echoed)
	on(t, l, func() {
		if got, want := l.Traffic(), (Traffic{In: 8, Out: 8}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	})
}
