package pgpool

import (
	"crypto/tls"
	"net"
	"syscall"
)

// Severed reports whether the connection is known to be dead: the server has closed it, and nothing is left to read. It
// costs one system call and consumes no data.
func (s *Session) Severed() bool {
	conn := underTLS(s.Conn().PgConn().Conn())
	if gated, ok := conn.(*gatedConn); ok {
		conn = gated.Conn
	}
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true // closed on this side
	}
	dead := false
	err = raw.Control(func(fd uintptr) {
		var next [1]byte
		n, _, err := syscall.Recvfrom(int(fd), next[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		dead = n == 0 && err == nil || err != nil && err != syscall.EAGAIN && err != syscall.EINTR
	})
	return dead || err != nil
}

// underTLS returns the connection that the dialer made.
func underTLS(conn net.Conn) net.Conn {
	if secured, ok := conn.(*tls.Conn); ok {
		return secured.NetConn()
	}
	return conn
}
