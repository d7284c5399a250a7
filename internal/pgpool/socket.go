package pgpool

import (
	"crypto/tls"
	"net"
	"syscall"

	"github.com/jackc/pgx/v5"
)

// Severed reports whether the connection is known to be dead: the server has closed it, and nothing is left to read. It
// costs one system call and consumes no data.
func (s *Session) Severed() bool { return peek(s.Conn()) == socketClosed }

// socketState is what a read from a socket would find.
type socketState uint8

const (
	socketQuiet socketState = iota // nothing, or the connection is not a socket
	socketReadable
	socketClosed
)

func peek(c *pgx.Conn) socketState {
	socket, ok := socketOf(c).(syscall.Conn)
	if !ok {
		return socketQuiet
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return socketClosed // on this side
	}
	state := socketClosed
	_ = raw.Control(func(fd uintptr) { // it fails if the socket is closed on this side
		var next [1]byte
		switch n, _, err := syscall.Recvfrom(int(fd), next[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT); {
		case err == syscall.EAGAIN, err == syscall.EINTR:
			state = socketQuiet
		case err == nil && n > 0:
			state = socketReadable
		}
	})
	return state
}

// socketOf returns the socket of a pool's connection.
func socketOf(c *pgx.Conn) net.Conn {
	conn := underTLS(c.PgConn().Conn())
	if gated, ok := conn.(*gatedConn); ok {
		return gated.Conn
	}
	return conn
}

// underTLS returns the connection that the dialer made.
func underTLS(conn net.Conn) net.Conn {
	if secured, ok := conn.(*tls.Conn); ok {
		return secured.NetConn()
	}
	return conn
}
