package proxy

import (
	"context"
	"net"
	"time"
)

// resolve turns host:port into a numeric address, within the timeout. Of several it takes the first that accepts a
// connection: "localhost" may be ::1 first where the server listens on 127.0.0.1 only.
func resolve(ctx context.Context, resolver *net.Resolver, addr string, timeout time.Duration) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ips, err := resolver.LookupHost(ctx, host)
	if err != nil {
		return "", err
	}
	if len(ips) == 1 {
		return net.JoinHostPort(ips[0], port), nil
	}
	probe, err := (&net.Dialer{Resolver: resolver}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return "", err
	}
	return probe.RemoteAddr().String(), probe.Close()
}
