package evloop

import (
	"context"
	"io"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Attach makes an established connection this loop's. The caller must not use conn again, not even to close it.
//
// The loop takes over the descriptor of a *net.TCPConn or *net.UnixConn, with its options. Any other stream, such as a
// *tls.Conn, is coupled as by DialFunc, at the same cost, and must have no deadline. As there, OnOpen or OnClose
// comes after this call, and what is written before OnOpen is kept and sent after it.
func (l *Loop) Attach(conn net.Conn, h Handler) *Conn {
	c := l.newConn(h)
	c.remote = conn.RemoteAddr()
	switch s, ok := asSocket(conn); {
	case !ok:
		c.couple(conn)
	case l.stopping:
		_ = s.Close() // the loop has sent nothing
		c.Close(ErrLoopStopped)
	default:
		c.takeOver(s)
	}
	return c
}

// socket is a connection of package net that has a descriptor.
type socket interface {
	net.Conn
	syscall.Conn
}

// asSocket accepts no type that wraps a socket, since the loop would bypass its methods.
func asSocket(stream io.ReadWriteCloser) (socket, bool) {
	switch s := stream.(type) {
	case *net.TCPConn:
		return s, true
	case *net.UnixConn:
		return s, true
	}
	return nil, false
}

// takeOver duplicates the descriptor, since package net gives up none. Any goroutine.
func (c *Conn) takeOver(s socket) {
	fd, err := duplicate(s)
	_ = s.Close() // the duplicate keeps the connection open
	if err != nil {
		c.loop.Submit(func() { c.Close(err) }) // false: the loop has closed it
		return
	}
	if peer, ok := s.RemoteAddr().(*net.TCPAddr); ok && peer.IP.IsLoopback() {
		setUnpaced(fd)
	}
	open := func() {
		c.coupling = nil // DialFunc needed it only to end the dial
		c.coupled(fd)
	}
	if !c.loop.Submit(open) {
		closeDescriptor(fd)
	}
}

func duplicate(s socket) (fd int, err error) {
	raw, err := s.SyscallConn()
	if err != nil {
		return -1, err
	}
	if err := raw.Control(func(old uintptr) { fd, err = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return -1, err
	}
	return fd, sysError("fcntl", err)
}

func (c *Conn) couple(stream net.Conn) {
	c.local = stream.LocalAddr()
	k := &coupling{}
	k.ctx, k.cancel = context.WithCancelCause(context.Background())
	c.coupling = k
	if c.loop.stopping {
		c.Close(ErrLoopStopped)
	}
	c.loop.couplings.Go(func() { k.serve(c, stream) }) // closing a stream may block, so this is not done on the loop
}

// NetConn hands the connection to package net, for work that blocks, such as a TLS handshake; Attach brings it to a
// loop afterwards. If it fails, the descriptor is closed. Any goroutine.
func (a *Accepted) NetConn() (net.Conn, error) {
	fd, ok := a.take()
	if !ok {
		return nil, ErrTaken
	}
	f := os.NewFile(uintptr(fd), "accepted")
	defer f.Close()
	return net.FileConn(f) // a duplicate; for TCP, without delay and with keep-alive
}
