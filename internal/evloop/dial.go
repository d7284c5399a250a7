package evloop

import (
	"context"
	"io"
	"math"
	"time"

	"ringside/internal/dial"
	"ringside/internal/wait"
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

// DialFunc calls open on a goroutine of its own, and returns at once. open must obey its context, which ends after
// timeout and when the Conn is closed. addr is for RemoteAddr only. OnOpen comes when open has succeeded, else OnClose
// with its error; neither comes within this call. What is written before OnOpen is kept and sent after it.
//
// The loop takes over the descriptor of a *net.TCPConn or *net.UnixConn, with its options. Any other stream is coupled,
// which costs three goroutines and two more copies of each byte. OnClose is told what has ended such a stream; what has
// come before that is presented first, unless a write finds the stream ended. The stream is closed exactly once, on a
// goroutine, while it may be in Read and Write, and must make both return.
func (l *Loop) DialFunc(
	addr string, timeout time.Duration, open func(context.Context) (io.ReadWriteCloser, error), h Handler,
) *Conn {
	c := l.newConn(h)
	c.remote = dialAddr{"tcp", addr}
	if l.stopping {
		c.Close(ErrLoopStopped)
		return c
	}
	k := &coupling{}
	k.ctx, k.cancel = context.WithCancelCause(context.Background())
	c.coupling = k
	l.couplings.Go(func() {
		ctx, cancel := context.WithTimeout(k.ctx, timeout)
		stream, err := open(ctx)
		cancel()
		if err != nil {
			l.Submit(func() { c.Close(err) }) // false: the loop has closed it
		} else if s, ok := asSocket(stream); ok {
			c.takeOver(s)
		} else {
			k.serve(c, stream)
		}
	})
	return c
}

// dialAddr is an address as it was given.
type dialAddr struct{ network, addr string }

func (a dialAddr) Network() string { return a.network }
func (a dialAddr) String() string  { return a.addr }

// opened begins the life of a connection that has been established.
func (c *Conn) opened() {
	c.state = connOpen
	c.markDirty()
	if c.draining {
		c.startLinger()
		return
	}
	c.adjustTimeout()
	c.handler.OnOpen(c)
}

// adjustTimeout does for a socket of package dial what that package did until the loop took the socket over.
func (c *Conn) adjustTimeout() {
	if dial.AdjustTimeout(c.fd) {
		c.adjusting = c.loop.AfterFunc(wait.Period(dial.AdjustEvery), c.adjustTimeout)
	}
}
