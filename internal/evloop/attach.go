package evloop

import (
	"context"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Attach makes an established connection this loop's. The caller must not use conn again, not even to close it.
//
// The loop takes over the descriptor of a *net.TCPConn or *net.UnixConn, with its options. Any other stream, such as a
// *tls.Conn, is coupled as by DialFunc, at the same cost, and must have no deadline. As with Dial, OnOpen or OnClose
// comes after this call, and what is written before OnOpen is kept and sent after it.
func (l *Loop) Attach(conn net.Conn, h Handler) *Conn {
	c := l.newConn(h)
	c.remote = conn.RemoteAddr()
	switch conn := conn.(type) {
	case *net.TCPConn:
		c.takeOver(conn)
	case *net.UnixConn:
		c.takeOver(conn)
	default:
		c.couple(conn)
	}
	return c
}

// socket is a connection of package net that has a descriptor.
type socket interface {
	net.Conn
	syscall.Conn
}

// takeOver duplicates the descriptor, since package net gives up none.
func (c *Conn) takeOver(s socket) {
	defer s.Close() // the duplicate keeps the connection open
	if c.loop.stopping {
		c.Close(ErrLoopStopped)
		return
	}
	fd, err := duplicate(s)
	if err != nil {
		c.Close(err)
		return
	}
	if peer, ok := c.remote.(*net.TCPAddr); ok && peer.IP.IsLoopback() {
		setUnpaced(fd)
	}
	c.loop.Submit(func() { c.coupled(fd) }) // a loop that is not stopping takes every task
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
