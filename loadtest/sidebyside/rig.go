package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/local/twemproxy"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// testbed is the servers, and the proxies in front of them.
type testbed struct {
	bench.Runner
	o options

	addrs   []string // of the servers behind the subject and twemproxy
	subject *proxy   // what is measured
	before  *proxy   // the program of --before; nil without that flag

	near nearRig // empty until a measure needs it
}

// serverCount is how many redis-servers the keys lie on.
const serverCount = 3

// proxy is one running proxy.
type proxy struct {
	name     string
	addr     string
	proc     *childproc.Process
	settings string // of a rival, for the report
}

func (r *testbed) start(ctx context.Context) (err error) {
	if r.addrs, err = r.startServers(ctx); err != nil {
		return err
	}
	if r.subject, err = r.startRingside(ctx, "ringside", r.Binary, r.addrs, ""); err != nil {
		return err
	}
	if r.o.Before != "" {
		// A sidecar refuses the cache servers of another cluster, so this one gets its own.
		own, err := r.startServers(ctx)
		if err != nil {
			return err
		}
		if r.before, err = r.startRingside(ctx, "before", r.o.Before, own, ""); err != nil {
			return err
		}
		r.before.settings = r.o.Before
	}
	return nil
}

// stopGrace is longer than a proxy takes to let its clients go.
const stopGrace = 15 * time.Second

func (p *proxy) stop() error { return p.proc.Stop(syscall.SIGTERM, stopGrace) }

// startServers starts the redis-servers of one cluster and returns their addresses.
func (r *testbed) startServers(ctx context.Context) ([]string, error) {
	var addrs []string
	for range serverCount {
		s, err := r.StartRedis(ctx)
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, s.Addr())
	}
	return addrs, nil
}

// startRingside starts a sidecar that serves plain keys only: no catalog, no shards. It speaks TLS with the servers if it is given the file of
// an authority to trust.
func (r *testbed) startRingside(
	ctx context.Context, name, program string, servers []string, authority string,
) (*proxy, error) {
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}
	text := fmt.Sprintf("name: %s\ndata_dir: %q\nredis: { listen: %q, max_clients: 20000 }\nadmin: { listen: %q }\ngossip: { listen: %q, cluster: %q }\ncaches:\n",
		name, filepath.Join(r.Dir, fmt.Sprint(name, ports[0])), ports[0], ports[1], ports[2],
		"sidebyside-"+strconv.Itoa(os.Getpid())+"-"+name)
	for i, addr := range servers {
		text += fmt.Sprintf("  - { name: c%d, addr: %q }\n", i+1, addr)
	}
	if authority != "" {
		text += fmt.Sprintf("default_cache: { tls: { ca: %q } }\n", authority)
	}
	file := filepath.Join(r.Dir, name+ports[0]+".yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return nil, err
	}
	return r.launch(ctx, name, ports[0], childproc.Options{Path: program, Args: []string{"serve", "-c", file}})
}

// startTwemproxy starts nutcracker, with the same servers. --mbuf-size overrides mbufSize.
func (r *testbed) startTwemproxy(ctx context.Context, mbufSize int) (*proxy, error) {
	o := twemproxy.Options{Servers: r.addrs, Dir: r.Dir, MbufSize: cmp.Or(r.o.MbufSize, mbufSize)}
	s, err := twemproxy.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	p := &proxy{name: "twemproxy", addr: s.Addr, proc: s.Process, settings: s.Settings}
	r.Defer(p.stop)
	return p, nil
}

// startLimit bounds the start of a proxy.
const startLimit = 20 * time.Second

func (r *testbed) launch(ctx context.Context, name, addr string, o childproc.Options) (*proxy, error) {
	proc, err := childproc.Start(o)
	if err != nil {
		return nil, err
	}
	p := &proxy{name: name, addr: addr, proc: proc}
	r.Defer(p.stop)
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for {
		c, err := gauge.Dial(ctx, addr)
		if err == nil {
			_, err = c.Ask("GET", "key")
			c.Hangup()
		}
		if err == nil {
			return p, nil
		}
		select {
		case <-proc.Done():
			return nil, fmt.Errorf("%s has ended: %w", name, errors.Join(proc.Err(), errors.New(proc.Output())))
		case <-ctx.Done():
			return nil, fmt.Errorf("%s does not answer: %w; %s", name, err, proc.Output())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// freePorts returns addresses of 127.0.0.1.
func freePorts(n int) ([]string, error) {
	var list []string
	for range n {
		port, err := childproc.FreePort()
		if err != nil {
			return nil, err
		}
		list = append(list, net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	}
	return list, nil
}
