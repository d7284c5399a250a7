package evloop

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestBothEndsOverLoopbackAreUnpaced(t *testing.T) {
	l := startLoop(t, Config{})
	controls := make(chan string, 2)
	telling := func() Handler {
		return &hooks{open: func(c *Conn) {
			name, err := unix.GetsockoptString(c.fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION)
			if err != nil {
				name = err.Error()
			}
			controls <- name
		}}
	}
	addr := serve(t, l, telling)
	on(t, l, func() { l.Dial("tcp", addr, patience, telling()) })
	for range 2 {
		if got := await(t, "an end is open", controls); got != "reno" {
			t.Errorf("the congestion control is %q, want reno", got)
		}
	}
}
