package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"ringside/internal/childproc"
	"ringside/internal/realredis"
	"ringside/internal/twemproxy"
	"ringside/loadtest/gauge"
)

// rig is the servers, and the proxies in front of them.
type rig struct {
	o        options
	dir      string
	ringside string // the program

	servers []*realredis.Server // all that were started
	addrs   []string            // of the servers behind the subject and twemproxy
	proxies []*proxy            // all that were started
	subject *proxy              // what is measured
	before  *proxy              // the program of --before; nil without that flag

	near     *nearRig       // nil until a measure needs it
	cleanups []func() error // stop calls them, the last one first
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

func newRig(ctx context.Context, o options) (_ *rig, err error) {
	if err := gauge.RaiseDescriptorLimit(); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "sidebyside-")
	if err != nil {
		return nil, err
	}
	r := &rig{o: o, dir: dir}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.stop())
		}
	}()
	if r.ringside, err = o.Build(ctx, dir); err != nil {
		return nil, err
	}
	if r.addrs, err = r.startServers(ctx); err != nil {
		return nil, err
	}
	if r.subject, err = r.startRingside(ctx, "ringside", r.ringside, r.addrs, ""); err != nil {
		return nil, err
	}
	if o.Before != "" {
		// A sidecar refuses the cache servers of another cluster, so this one gets its own.
		own, err := r.startServers(ctx)
		if err != nil {
			return nil, err
		}
		if r.before, err = r.startRingside(ctx, "before", o.Before, own, ""); err != nil {
			return nil, err
		}
		r.before.settings = o.Before
	}
	return r, nil
}

// stop ends everything, proxies first. It may be called again.
func (r *rig) stop() error {
	var errs []error
	for _, cleanup := range slices.Backward(r.cleanups) {
		errs = append(errs, cleanup())
	}
	r.cleanups = nil
	for _, p := range r.proxies {
		errs = append(errs, p.stop())
	}
	for _, s := range r.servers {
		errs = append(errs, s.Stop())
	}
	return errors.Join(append(errs, os.RemoveAll(r.dir))...)
}

// stopGrace is longer than a proxy takes to let its clients go.
const stopGrace = 15 * time.Second

func (p *proxy) stop() error { return p.proc.Stop(syscall.SIGTERM, stopGrace) }

// startServers starts the redis-servers of one cluster and returns their addresses.
func (r *rig) startServers(ctx context.Context) ([]string, error) {
	var addrs []string
	for range serverCount {
		s, err := realredis.Start(ctx, realredis.Options{})
		if err != nil {
			return nil, err
		}
		r.servers, addrs = append(r.servers, s), append(addrs, s.Addr())
	}
	return addrs, nil
}

// startRingside starts a sidecar that serves plain keys only: no catalog, no shards. It speaks TLS with the servers if it is given the file of
// an authority to trust.
func (r *rig) startRingside(ctx context.Context, name, program string, servers []string, authority string) (*proxy, error) {
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}
	text := fmt.Sprintf("name: %s\ndata_dir: %q\nredis: { listen: %q, max_clients: 20000 }\nadmin: { listen: %q }\ngossip: { listen: %q, cluster: %q }\ncaches:\n",
		name, filepath.Join(r.dir, fmt.Sprint(name, ports[0])), ports[0], ports[1], ports[2], "sidebyside-"+strconv.Itoa(os.Getpid())+"-"+name)
	for i, addr := range servers {
		text += fmt.Sprintf("  - { name: c%d, addr: %q }\n", i+1, addr)
	}
	if authority != "" {
		text += fmt.Sprintf("default_cache: { tls: { ca: %q } }\n", authority)
	}
	file := filepath.Join(r.dir, fmt.Sprintf("%s%d.yaml", name, len(r.proxies)))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return nil, err
	}
	return r.start(ctx, name, ports[0], childproc.Options{Path: program, Args: []string{"serve", "-c", file}})
}

// startTwemproxy starts nutcracker, with the same servers. --mbuf-size overrides mbufSize.
func (r *rig) startTwemproxy(ctx context.Context, mbufSize int) (*proxy, error) {
	o := twemproxy.Options{Servers: r.addrs, Dir: r.dir, MbufSize: cmp.Or(r.o.MbufSize, mbufSize)}
	s, err := twemproxy.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	p := &proxy{name: "twemproxy", addr: s.Addr, proc: s.Process, settings: s.Settings}
	r.proxies = append(r.proxies, p)
	return p, nil
}

// startLimit bounds the start of a proxy.
const startLimit = 20 * time.Second

func (r *rig) start(ctx context.Context, name, addr string, o childproc.Options) (*proxy, error) {
	proc, err := childproc.Start(o)
	if err != nil {
		return nil, err
	}
	p := &proxy{name: name, addr: addr, proc: proc}
	r.proxies = append(r.proxies, p)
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
