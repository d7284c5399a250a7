package dial

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"slices"
	"time"
)

const (
	// spareAttempts is how many attempts a dial makes beyond one for each address. The kernel repeats a lost SYN only
	// after a second, which is later than most callers give up.
	spareAttempts = 3
	// maxStagger is the longest time between two attempts, as RFC 8305 recommends it.
	maxStagger = 250 * time.Millisecond
)

// Func is the form in which pgx and go-redis take a dialer.
type Func = func(ctx context.Context, network, addr string) (net.Conn, error)

// Context connects to a "tcp" host:port or a "unix" path, and returns a *net.TCPConn or a *net.UnixConn. ctx bounds the
// wait for the name and all attempts together.
func Context(ctx context.Context, network, addr string) (net.Conn, error) {
	if network == "unix" {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	return dialer{names: &processNames, connect: connectTCP}.dial(ctx, addr)
}

// Within returns Context with a timeout. Unless config is nil, a TLS handshake follows within the same time.
func Within(timeout time.Duration, config *tls.Config) Func {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		conn, err := Context(ctx, network, addr)
		if err != nil || config == nil {
			return conn, err
		}
		return Secure(ctx, conn, addr, config)
	}
}

// Secure returns a *tls.Conn over conn, or closes conn. The certificate must be for the name in config, or else for the
// host of addr.
func Secure(ctx context.Context, conn net.Conn, addr string, config *tls.Config) (net.Conn, error) {
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName = Host(addr)
	}
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake's error says more
		return nil, err
	}
	return secured, nil
}

// Host returns the host of host:port, or "" if addr has another form.
func Host(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// dialer makes TCP connections.
type dialer struct {
	names   *names
	connect func(ctx context.Context, numeric string) (net.Conn, error)
}

func (d dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	ips, err := d.names.lookup(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	conn, err := d.race(ctx, ips, port)
	if err == nil {
		return conn, nil
	}
	if failure := d.names.failure(host); failure != nil { // the server may be well at another address
		return nil, fmt.Errorf("%w, which is the last known address: %w", err, failure)
	}
	return nil, err
}

// attempt is the result of connecting to one address.
type attempt struct {
	ip   string
	conn net.Conn
	err  error
}

// race starts attempts at the addresses in turn, and returns the first connection. An address that has failed is not
// tried again. Of several errors a timeout counts, since that server may be alive, and else the first.
func (d dialer) race(ctx context.Context, ips []string, port string) (net.Conn, error) {
	queue := make([]string, len(ips)+spareAttempts)
	for i := range queue {
		queue[i] = ips[i%len(ips)]
	}
	stagger := share(ctx, len(queue), maxStagger)
	ctx, cancel := context.WithCancel(ctx)
	results, pending := make(chan attempt), 0
	defer func() {
		cancel()
		for range pending {
			if late := <-results; late.err == nil {
				_ = late.conn.Close() // nothing has been sent
			}
		}
	}()
	var err error
	for len(queue) > 0 || pending > 0 {
		var next <-chan time.Time
		if len(queue) > 0 {
			go func(ip string) {
				conn, err := d.connect(ctx, net.JoinHostPort(ip, port))
				results <- attempt{ip, conn, err}
			}(queue[0])
			pending++
			queue = queue[1:]
			next = time.After(stagger)
		}
		select {
		case <-next:
		case a := <-results:
			pending--
			switch {
			case a.err == nil:
				return a.conn, nil
			case os.IsTimeout(a.err):
				d.names.demote(a.ip)
				err = a.err
			case err == nil:
				err = a.err
			}
			queue = slices.DeleteFunc(queue, func(ip string) bool { return ip == a.ip })
		}
	}
	return nil, err
}

// share returns one nth of the time that ctx has left, and at most limit.
func share(ctx context.Context, n int, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(limit, time.Until(deadline)/time.Duration(n))
	}
	return limit
}
