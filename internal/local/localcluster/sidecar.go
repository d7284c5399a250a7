package localcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/childproc"
)

// Sidecar is one sidecar process, or the place of one.
type Sidecar struct {
	Name       string
	Redis      string // host:port
	Postgres   string // host:port of the SQL endpoint, if it has one; see DSN
	Admin      string
	Gossip     string
	ConfigFile string
	// Binary is the program of its next start: the cluster's, unless a test mixes builds.
	Binary string
	// Join are the gossip addresses that it contacts after its next start: that of a1, unless a test stops a1.
	Join []string
	// Pprof has it serve /debug/pprof/ after its next start.
	Pprof bool
	// Extra is added to its configuration at its next start or reload: the cluster's Config, unless a test changes it.
	Extra string
	// Endpoint is its SQL endpoint after its next start or reload: the cluster's, unless a test replaces it.
	Endpoint *Endpoint

	cluster *Cluster
	proc    Process
	panics  *panicWatch
}

// Process is a launched sidecar. Its methods are those of childproc.Process.
type Process interface {
	childproc.Child
	PID() int
	Signal(syscall.Signal) error
	Stop(sig syscall.Signal, grace time.Duration) error
	Kill() error
}

// NewSidecar describes a sidecar of this cluster; i fixes its ports. Start starts it. The cluster's Stop stops only
// those in Sidecars.
func (c *Cluster) NewSidecar(name string, i int) *Sidecar {
	place := i
	if c.o.FreePorts {
		place *= 1000 // the offsets only name the ports then, and leave room for any number of sidecars
	}
	at := func(offset int) string {
		return net.JoinHostPort("127.0.0.1", strconv.Itoa(c.port(offset+place)))
	}
	s := &Sidecar{
		Name: name, Redis: at(0), Admin: at(100), Gossip: at(200), Postgres: at(450), Endpoint: c.o.Endpoint,
		ConfigFile: filepath.Join(c.Dir, name+".yaml"), Binary: c.o.Binary, Extra: c.o.Config, cluster: c,
		Pprof: c.o.Pprof, panics: &panicWatch{next: c.o.Log},
	}
	if c.o.SidecarLog != nil {
		s.panics.next = c.o.SidecarLog(name)
	}
	if i != 1 {
		s.Join = []string{c.NewSidecar("a1", 1).Gossip}
	}
	return s
}

// OwnConfig is the part of the configuration file that differs among sidecars. label is gossip.cluster, or empty.
func (s *Sidecar) OwnConfig(label string) string {
	c := s.cluster
	var b strings.Builder
	fmt.Fprintf(&b, "name: %s\n", s.Name)
	fmt.Fprintf(&b, "data_dir: %q\n", filepath.Join(c.Dir, s.Name))
	fmt.Fprintf(&b, "redis: { listen: %q }\n", s.Redis)
	pprof := ""
	if s.Pprof {
		pprof = ", pprof: true"
	}
	fmt.Fprintf(&b, "admin: { listen: %q, token: %q%s }\n", s.Admin, "file:"+filepath.Join(c.Dir, "token"), pprof)
	join := each.Map(s.Join, strconv.Quote)
	if label != "" {
		label = ", cluster: " + label
	}
	fmt.Fprintf(&b, "gossip: { listen: %q, join: [%s]%s }\n", s.Gossip, strings.Join(join, ", "), label)
	return b.String()
}

// Config is the sidecar's configuration file.
func (s *Sidecar) Config() string {
	c := s.cluster
	if c.o.Render != nil {
		return c.o.Render(s)
	}
	var b strings.Builder
	b.WriteString(s.OwnConfig("demo"))
	if !c.o.CachesOnly {
		fmt.Fprintf(&b, "catalog: { dsn: %q }\n", c.Catalog())
	}
	b.WriteString("caches:\n")
	for _, x := range c.Caches {
		fmt.Fprintf(&b, "  - { name: %s, addr: %q }\n", x.Name, x.Addr())
	}
	if len(c.o.Databases) > 0 {
		b.WriteString("databases:\n")
	}
	for _, n := range slices.Sorted(maps.Keys(c.o.Databases)) {
		fmt.Fprintf(&b, "  - { number: %d, server: %s }\n", n, c.o.Databases[n])
	}
	if c.o.CachesOnly {
		return b.String() + s.Extra
	}
	b.WriteString("shards:\n")
	for _, x := range c.Shards {
		replicas := ""
		if x.Replica != nil {
			replicas = fmt.Sprintf(", replicas: [%q]", x.Replica.DSN())
		}
		fmt.Fprintf(&b, "  - { name: %s, dsn: %q, max_connections: %d%s }\n", x.Name, x.DSN(), c.o.MaxConnections, replicas)
	}
	b.WriteString(s.Endpoint.config(s.Postgres))
	b.WriteString("keyspaces:\n")
	b.WriteString("  - { name: user, pattern: \"user:{id:int}\", table: users, value: row, ttl: 10m, ")
	if c.o.Near != 0 {
		fmt.Fprintf(&b, "near: %v, ", c.o.Near)
	}
	fmt.Fprintf(&b, "negative_ttl: %v }\n", c.o.NegativeTTL)
	b.WriteString("  - { name: order, pattern: \"order:{tenant}:{id:int}\", shard_by: tenant, table: orders, ttl: 1m }\n")
	b.WriteString(s.Extra)
	return b.String()
}

func (s *Sidecar) writeConfig() error { return os.WriteFile(s.ConfigFile, []byte(s.Config()), 0o600) }

// Reload writes the configuration and tells the process to read it. It does not wait.
func (s *Sidecar) Reload() error {
	if err := s.writeConfig(); err != nil {
		return err
	}
	return s.Signal(syscall.SIGHUP)
}

// startLimit bounds the start of a sidecar.
const startLimit = 90 * time.Second

// Launch writes the configuration and starts the process. It does not wait: the sidecar may never become ready.
func (s *Sidecar) Launch() error {
	if err := errors.Join(s.cluster.ports.failure(), s.writeConfig()); err != nil {
		return err
	}
	if launch := s.cluster.o.Launch; launch != nil {
		s.proc = launch(s.ConfigFile, s.panics)
		return nil
	}
	// SIGTERM, so that a sidecar whose demo was killed says goodbye.
	o := childproc.Options{Path: s.Binary, Args: []string{"serve", "-c", s.ConfigFile}, Log: s.panics, DeathSignal: syscall.SIGTERM}
	if env := s.cluster.o.Env; env != nil {
		o.Env = append(os.Environ(), env(s.cluster, s.Name)...)
	}
	proc, err := childproc.Start(o)
	if err == nil {
		s.proc = proc
	}
	return err
}

// Start launches the sidecar and returns when it answers clients.
func (s *Sidecar) Start(ctx context.Context) error {
	if err := s.Launch(); err != nil {
		return err
	}
	return s.AwaitReady(ctx)
}

// AwaitReady returns when a launched sidecar answers clients.
func (s *Sidecar) AwaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	err := childproc.AwaitReady(ctx, s.proc, 20*time.Millisecond, func() error { return s.askReady(ctx) })
	if err != nil {
		return fmt.Errorf("sidecar %s: %w", s.Name, err)
	}
	return nil
}

func (s *Sidecar) askReady(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.Admin+"/readyz", nil)
	if err != nil {
		return err
	}
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	_ = res.Body.Close() // the status says it all
	if res.StatusCode != http.StatusOK {
		return errors.New(res.Status)
	}
	return nil
}

// PID is the process id.
func (s *Sidecar) PID() int { return s.proc.PID() }

// Kill ends the process with SIGKILL.
func (s *Sidecar) Kill() error { return s.proc.Kill() }

// Done is closed when the process has ended.
func (s *Sidecar) Done() <-chan struct{} { return s.proc.Done() }

// Running reports whether the sidecar has been launched and has not ended.
func (s *Sidecar) Running() bool {
	if s.proc == nil {
		return false
	}
	select {
	case <-s.proc.Done():
		return false
	default:
		return true
	}
}

// Err waits for the end of the process, and is nil for exit 0.
func (s *Sidecar) Err() error { return s.proc.Err() }

// Signal sends the process a signal.
func (s *Sidecar) Signal(sig syscall.Signal) error { return s.proc.Signal(sig) }

// Output is the end of what the process has printed.
func (s *Sidecar) Output() string { return s.proc.Output() }

// stopGrace is longer than a sidecar takes to let its clients go.
const stopGrace = 20 * time.Second

// Stop ends the process gracefully. It also returns the error of Panicked.
func (s *Sidecar) Stop() error {
	if s.proc == nil {
		return nil
	}
	return errors.Join(s.proc.Stop(syscall.SIGTERM, stopGrace), s.Panicked())
}
