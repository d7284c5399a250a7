package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/localcluster"
	"ringside/internal/local/realredis"
	"ringside/internal/local/twemproxy"
	"ringside/loadtest/internal/bench"
)

// server is a cache server with its name in the ring.
type server struct {
	*realredis.Server
	name string
}

// proxy is ringside or twemproxy, as its operator sees it. A change returns when it is complete.
type proxy interface {
	// addr is where clients connect now. It may be called during a change.
	addr() string
	add(context.Context, server) error
	weigh(ctx context.Context, s server, weight int) error
	drain(context.Context, server) error
	// awaitReturn waits until a server that was restarted has its share of the keys again.
	awaitReturn(context.Context, server) error
}

// sidecar is one ringside process.
type sidecar struct{ cluster bench.Cluster }

// startSidecar runs `ringside init`, and serves from its file unchanged.
func startSidecar(ctx context.Context, r *bench.Runner, servers []server) (*sidecar, error) {
	var file []byte
	token := func(c *localcluster.Cluster, _ string) []string { return []string{"RINGSIDE_TOKEN=" + c.Token} }
	c, err := localcluster.New(localcluster.Options{
		Binary: r.Binary, FreePorts: true, Env: token, Log: r.Log,
		Render: func(*localcluster.Sidecar) string { return string(file) },
	})
	if err != nil {
		return nil, err
	}
	r.Defer(c.Stop)
	s := c.NewSidecar("a1", 1)
	c.Sidecars = append(c.Sidecars, s)
	args := []string{
		"init", "--listen", s.Redis, "--admin", s.Admin, "--gossip", s.Gossip, "--data-dir", filepath.Join(c.Dir, s.Name),
	}
	for _, server := range servers {
		args = append(args, "--redis", server.Addr())
	}
	var advice strings.Builder
	command := exec.CommandContext(ctx, r.Binary, args...)
	command.Env, command.Stderr = append(os.Environ(), token(c, s.Name)...), &advice
	if file, err = command.Output(); err != nil {
		return nil, fmt.Errorf("ringside init: %w: %s", err, &advice)
	}
	return &sidecar{bench.Cluster{Cluster: c}}, s.Start(ctx)
}

func (p *sidecar) addr() string { return p.cluster.Sidecars[0].Redis }

func (p *sidecar) add(ctx context.Context, s server) error {
	return p.cluster.Change(ctx, "cache", "add", s.name, s.Addr())
}

func (p *sidecar) weigh(ctx context.Context, s server, weight int) error {
	return p.cluster.Change(ctx, "cache", "weight", s.name, strconv.Itoa(weight))
}

func (p *sidecar) drain(ctx context.Context, s server) error {
	if err := p.cluster.Change(ctx, "cache", "drain", s.name); err != nil {
		return err
	}
	return p.cluster.Change(ctx, "cache", "remove", s.name)
}

func (p *sidecar) awaitReturn(ctx context.Context, s server) error {
	type state struct{ Name, State string }
	var progress struct {
		Changing bool
		Summary  string
		Servers  []state
	}
	err := await(ctx, "the return of "+s.name, func() (bool, error) {
		page, err := p.cluster.Page(ctx, p.cluster.Sidecars[0], "/changes")
		if err != nil {
			return false, err
		}
		err = json.Unmarshal([]byte(page), &progress)
		return !progress.Changing && slices.Contains(progress.Servers, state{s.name, "active"}), err
	})
	if err != nil {
		return fmt.Errorf("%w; the sidecar says: %s", err, progress.Summary)
	}
	return nil
}

const (
	// ejectFor is short, so that twemproxy finds a server soon after its return. Each try before that costs errors.
	ejectFor = 5 * time.Second
	// mbufSize suits pipelines of small messages, and holds a value of either size.
	mbufSize = 2 << 10
)

// nutcracker is twemproxy, whose list of servers changes only by a restart.
type nutcracker struct {
	runner  *bench.Runner
	o       twemproxy.Options
	process atomic.Pointer[twemproxy.Server]
}

func startNutcracker(ctx context.Context, r *bench.Runner, servers []server) (*nutcracker, error) {
	p := &nutcracker{runner: r, o: twemproxy.Options{
		Servers: each.Map(servers, server.Addr), Weights: map[string]int{},
		Dir: r.Dir, MbufSize: mbufSize, EjectFor: ejectFor,
	}}
	return p, p.restart(ctx)
}

// restart is the best case for twemproxy. The new process is ready before the old one ends, so clients wait for none.
// And the two never serve at once, which would give stale values.
func (p *nutcracker) restart(ctx context.Context) error {
	next, err := twemproxy.Start(ctx, p.o)
	if err != nil {
		return err
	}
	p.runner.Defer(next.Kill)
	if old := p.process.Swap(next); old != nil {
		return old.Kill()
	}
	return nil
}

func (p *nutcracker) addr() string { return p.process.Load().Addr }

func (p *nutcracker) add(ctx context.Context, s server) error {
	p.o.Servers = append(p.o.Servers, s.Addr())
	return p.restart(ctx)
}

func (p *nutcracker) weigh(ctx context.Context, s server, weight int) error {
	p.o.Weights[s.Addr()] = weight
	return p.restart(ctx)
}

func (p *nutcracker) drain(ctx context.Context, s server) error {
	p.o.Servers = slices.DeleteFunc(p.o.Servers, func(addr string) bool { return addr == s.Addr() })
	return p.restart(ctx)
}

func (p *nutcracker) awaitReturn(ctx context.Context, s server) error {
	return await(ctx, "the return of "+s.name, func() (bool, error) {
		held, _, err := s.keys(ctx)
		return held > 0, err
	})
}
