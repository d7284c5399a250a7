package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"

	dialer "ringside/internal/dial"
	"ringside/internal/evloop"
	"ringside/internal/failpoint"
)

var errTLSHandshake = errors.New("TLS handshake")

// connect begins to connect to the cache server. Unless cfg is nil, a TLS handshake follows, which has a connect
// timeout of its own.
func (u *upstream) connect(cfg *tls.Config) *evloop.Conn {
	addr, timeout := u.addr, u.worker.server.live().ConnectTimeout
	route := failpoint.Route(addr)
	return u.worker.loop.DialFunc(route, 2*timeout, func(ctx context.Context) (io.ReadWriteCloser, error) {
		raw, err := dialer.Within(timeout, nil)(ctx, "tcp", route)
		if err != nil || cfg == nil {
			return raw, err
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		secured, err := dialer.Secure(ctx, raw, addr, cfg)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errTLSHandshake, err)
		}
		return tlsStream{secured, raw}, nil
	}, u)
}

// tlsStream is a TLS connection that closes at once.
type tlsStream struct {
	net.Conn
	raw net.Conn
}

// Close leaves out the last alert, for which a server that does not read could be waited for. Redis needs none:
// requests and replies tell where they end.
func (s tlsStream) Close() error { return s.raw.Close() }
