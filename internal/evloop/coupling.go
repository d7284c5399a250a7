package evloop

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// A coupling makes a Conn of a stream that cannot be polled, such as one that is encrypted:
//
//	Conn <--- socket pair ---> two goroutines <---> stream
//
// What is on its way is bounded by the socket pair's buffers and one buffer in each goroutine: who does not read stops who writes,
// as with a socket. The first thing that ends either side ends both.
type coupling struct {
	ctx    context.Context // ends, with the cause, when either side has
	cancel context.CancelCauseFunc
}

// A goroutine of a coupling moves up to coupledBuffer at a time; a TLS record holds 16 KiB. Its buffer starts small and
// grows when a read fills it, because thousands of clients may be coupled that only ever exchange short messages.
const (
	minCoupledBuffer = 2 << 10
	coupledBuffer    = 32 << 10
)

// lastWords is how long a stream that takes no more may go on being read.
const lastWords = 100 * time.Millisecond

// errReleased ends the goroutines of a Conn that was closed.
var errReleased = errors.New("evloop: the connection was closed")

// serve copies between an established stream and c until either ends, and closes the stream.
func (k *coupling) serve(c *Conn, stream io.ReadWriteCloser) {
	near, far, err := pair()
	if err != nil {
		_ = stream.Close() // nothing was sent by it
		c.loop.Submit(func() { c.Close(err) })
		return
	}
	if !c.loop.Submit(func() { c.coupled(near) }) {
		closeDescriptor(near)
		k.cancel(ErrLoopStopped)
	}
	var pumps sync.WaitGroup
	pumps.Go(func() { k.cancel(pump(far, stream)) })
	pumps.Go(func() {
		err := pump(stream, far)
		select { // why a peer went away is more often read than found out by writing
		case <-k.ctx.Done():
		case <-time.After(lastWords):
			k.cancel(err)
		}
	})
	<-k.ctx.Done()
	_ = stream.Close()
	_ = far.Close() // the cause is known; these only make the pumps return
	pumps.Wait()
}

// pump copies until one side ends and returns what ended it: io.EOF if the source did so in order.
func pump(to io.Writer, from io.Reader) error {
	buf := make([]byte, minCoupledBuffer)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
		if n == len(buf) && n < coupledBuffer {
			buf = make([]byte, 4*n)
		}
	}
}

// pair returns a socket pair: one end for the loop, the other for goroutines.
func pair() (near int, far *os.File, err error) {
	fds, err := socketPair()
	if err != nil {
		return -1, nil, sysError("socketpair", err)
	}
	return fds[0], os.NewFile(uintptr(fds[1]), "socketpair"), nil // non-blocking, so the runtime polls it
}

// coupled opens the connection by its end of the socket pair, or by the socket that the loop has taken over.
func (c *Conn) coupled(fd int) {
	if c.state != connDialing {
		closeDescriptor(fd) // closed meanwhile
		return
	}
	c.fd = fd
	c.opened()
}

// reason returns what ended a connection of which err was seen: the stream's error rather than that of the socket pair before it.
func (c *Conn) reason(err error) error {
	if c.coupling == nil {
		return err
	}
	switch cause := context.Cause(c.coupling.ctx); cause {
	case nil, io.EOF:
		return err
	default:
		return cause
	}
}
