package evloop

import (
	"context"
	"io"
	"math"
	"time"

	"ringside/internal/dial"
)

// Dial is DialFunc with dial.Context, for a "tcp" address or a "unix" path. Only a positive timeout counts.
func (l *Loop) Dial(network, addr string, timeout time.Duration, h Handler) *Conn {
	if timeout <= 0 {
		timeout = math.MaxInt64
	}
	open := func(ctx context.Context) (io.ReadWriteCloser, error) { return dial.Context(ctx, network, addr) }
	c := l.DialFunc(addr, timeout, open, h)
	c.remote = dialAddr{network, addr}
	return c
}

// Loop returns the loop that the connection belongs to. It may be called on any goroutine.
func (c *Conn) Loop() *Loop { return c.loop }
