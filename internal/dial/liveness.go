package dial

import (
	"context"
	"net"
	"syscall"
	"time"
)

// Keepalives find a vanished peer while a connection is idle, and TCP_USER_TIMEOUT does while data is unacknowledged.
// But that option also ends the connection to a live peer:
//
//  1. A COPY waits for a lock, or Redis runs a long script. The server reads nothing, and its window closes.
//  2. Its kernel answers every window probe.
//  3. Linux ends the connection all the same, once the window has been closed for the timeout.
//
// So AdjustTimeout suspends the timeout while data waits for a peer that answers.

const (
	keepAliveIdle     = 10 * time.Second
	keepAliveInterval = 3 * time.Second
	keepAliveCount    = 5

	// AdjustEvery is how often a socket needs AdjustTimeout. This package sees to it until the net.Conn is closed. A
	// caller that takes the descriptor over must go on with it.
	AdjustEvery = 10 * time.Second
)

func connectTCP(ctx context.Context, numeric string) (net.Conn, error) {
	d := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveCount,
	}}
	conn, err := d.DialContext(ctx, "tcp", numeric)
	if err == nil && onSocket(conn, startTimeout) {
		keepAdjusting(conn)
	}
	return conn, err
}

// keepAdjusting uses the same moments for all connections, so that they wake an idle process only once.
func keepAdjusting(conn net.Conn) {
	next := time.Now().Truncate(AdjustEvery).Add(AdjustEvery)
	time.AfterFunc(min(time.Until(next), AdjustEvery), func() {
		if onSocket(conn, AdjustTimeout) {
			keepAdjusting(conn)
		}
	})
}

// Retransmitting reports whether the peer's kernel fails to acknowledge what was sent on conn. That tells a broken path
// from a slow server. It is false if conn is closed or no TCP socket, and outside of Linux.
func Retransmitting(conn net.Conn) bool { return onSocket(conn, retransmitting) }

// onSocket returns what f says of the descriptor of conn, or false if it has none.
func onSocket(conn net.Conn, f func(fd int) bool) (result bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { result = f(int(fd)) }) // it fails if conn is closed
	}
	return result
}
