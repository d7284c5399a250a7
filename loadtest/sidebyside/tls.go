package main

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realredis"
	"ringside/loadtest/gauge"
)

// overTLS compares a sidecar that speaks TLS with its cache servers with one that speaks plain TCP. Each has
// its own servers, since a sidecar refuses those of another cluster.
func (r *testbed) overTLS(ctx context.Context) ([]gauge.Figure, error) {
	authority, err := realredis.NewAuthority(r.Dir, "authority")
	if err != nil {
		return nil, err
	}
	own, err := authority.Issue("redis-server", "127.0.0.1")
	if err != nil {
		return nil, err
	}
	plain, err := r.startServers(ctx)
	if err != nil {
		return nil, err
	}
	var encrypted []string
	for range serverCount {
		port, err := childproc.FreePort()
		if err != nil {
			return nil, err
		}
		_, err = r.StartRedis(ctx, "--tls-port", strconv.Itoa(port), "--tls-cert-file", own.Cert,
			"--tls-key-file", own.Key, "--tls-ca-cert-file", authority.CA, "--tls-auth-clients", "no")
		if err != nil {
			return nil, err
		}
		encrypted = append(encrypted, net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	}
	without, err := r.startRingside(ctx, "plain", r.Binary, plain, "")
	if err != nil {
		return nil, err
	}
	with, err := r.startRingside(ctx, "encrypted", r.Binary, encrypted, authority.CA)
	if err != nil {
		return nil, err
	}
	for _, p := range []*proxy{without, with} {
		if err := fill(ctx, p.addr, strings.Repeat("v", valueBytes), numbered("key:", keyCount)); err != nil {
			return nil, err
		}
	}
	var list []gauge.Figure
	for _, c := range []struct{ pipeline, requests int }{{1, 60_000}, {16, 300_000}} {
		l := load{clients: clients, pipeline: c.pipeline, requests: r.o.Scaled(c.requests), keys: keyCount, command: []string{"GET", keyPattern}}
		a, b, err := takeTurns(ctx, r.o.Rounds, contestant{l, with.addr, with.proc.PID()}, contestant{l, without.addr, without.proc.PID()})
		if err != nil {
			return nil, err
		}
		list = append(list,
			compareProcessor(fmt.Sprintf("processor time of a GET by TLS : plain, P=%d", c.pipeline),
				gauge.Limit{}, a, b),
			compareThroughput(fmt.Sprintf("throughput by TLS : plain, P=%d", c.pipeline), gauge.Limit{}, a, b),
			compareP50(fmt.Sprintf("p50 by TLS : plain, P=%d", c.pipeline), gauge.Limit{}, a, b))
	}
	return list, nil
}
