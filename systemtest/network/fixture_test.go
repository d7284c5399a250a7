package network

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"ringside/internal/rig"
)

// The other tests would prove nothing if a fault let packets through, or told their sender.
func TestFaultsAreSilent(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	for _, ipv6Only := range []bool{false, true} {
		t.Run(fmt.Sprint("ipv6Only=", ipv6Only), func(t *testing.T) {
			n := newNetwork(t, ipv6Only)
			client, server := n.addHost("a1"), startCacheServer(n.addHost("c1"))
			dial := func() net.Conn {
				ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
				defer cancel()
				conn, err := client.DialContext(ctx, "tcp", netip.AddrPortFrom(server.addr, 6379).String())
				rig.Must(t, err)
				t.Cleanup(func() { rig.Must(t, conn.Close()) })
				rig.Must(t, ping(conn, rig.Limit))
				return conn
			}
			wantSilence := func(fault string, conn net.Conn) {
				if err := ping(conn, time.Second); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("%s: got %v, want a timeout", fault, err)
				}
			}

			conn := dial()
			heal := n.isolate(server.host)
			wantSilence("a cut", conn)
			heal()

			conn = dial()
			n.forgetConnections([]*host{client}, []*host{server.host})
			wantSilence("a forgotten connection", conn)
			dial()
		})
	}
}

func ping(conn net.Conn, timeout time.Duration) error {
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, "PING\r\n"); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, len("+PONG\r\n")))
	return err
}
