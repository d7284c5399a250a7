package cache

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"ringside/internal/dial"
	"ringside/internal/failpoint"
)

// ServerConfig is one cache server. Its name is its identity, all else is data about it.
type ServerConfig struct {
	Name, Addr         string
	Username, Password string
	TLS                *tls.Config // nil: plain TCP. Compared by pointer: keep it as long as it means the same
	RunID              string      // the process that may be used; empty: none may
	Cluster            string      // the id of the cluster, or NoID: watchers tell it to the server
}

// Servers are the connections to the cache servers, by name. Every connection is checked when it is made: the process behind it must
// be the one that the configuration names (invariant I4). Safe for concurrent use.
type Servers struct {
	cfg         ServersConfig
	metrics     *serverMetrics
	closing     closing
	log         *slog.Logger
	incarnation atomic.Pointer[func(server, runID string)]
	logins      atomic.Pointer[map[string]login] // by server; stored with mu held

	mu     sync.Mutex // guards the following, and users and retired of each server
	byName map[string]*server
	trust  map[string]*Trust
}

// server is one configuration of one cache server. It is replaced whole; whoever still works on it keeps it open.
type server struct {
	cfg      ServerConfig // its credentials may be outdated: see withLogin
	client   *redis.Client
	listener *listener
	gate     gate
	trust    *Trust
	users    int
	retired  bool
}

// NewServers returns Servers without any server; see Apply.
func NewServers(cfg ServersConfig, reg prometheus.Registerer, log *slog.Logger) (*Servers, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return &Servers{cfg: cfg, metrics: newServerMetrics(reg), closing: newClosing(), log: log, byName: make(map[string]*server), trust: map[string]*Trust{}}, nil
}

// OnIncarnation registers who is told of each connection that met another process than the one named: its run_id may become part of
// the topology, together with a new generation. f is called from within connecting and must not block; nil ends it.
func (s *Servers) OnIncarnation(f func(server, runID string)) {
	if f == nil {
		s.incarnation.Store(nil)
		return
	}
	s.incarnation.Store(&f)
}

// Apply makes the servers those of configs. New credentials count from the next dial on, also for the clients that were
// given out before. A server that changed in anything else is replaced whole; what is in flight on the old connections
// ends there. It does no I/O. The error says what is wrong with configs; then nothing was changed.
func (s *Servers) Apply(configs []ServerConfig) error {
	next, logins := make(map[string]ServerConfig, len(configs)), make(map[string]login, len(configs))
	for _, c := range configs {
		switch _, twice := next[c.Name]; {
		case c.Name == "" || c.Addr == "":
			return fmt.Errorf("cache server %q at %q: name and address are needed", c.Name, c.Addr)
		case twice:
			return fmt.Errorf("cache server %q is given twice", c.Name)
		}
		next[c.Name], logins[c.Name] = c, login{c.Username, c.Password}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logins.Store(&logins)
	for name, old := range s.byName {
		c, stays := next[name]
		if stays && old.cfg.differsOnlyInLogin(c) {
			continue
		}
		delete(s.byName, name)
		s.retire(old)
		if !stays {
			s.metrics.forget(name)
		}
	}
	for name, c := range next {
		if s.byName[name] == nil {
			s.byName[name] = s.open(c)
			s.metrics.expect(name)
		}
	}
	return nil
}

// Close closes all connections once nobody works on them any more. Reads then go to the shards, writes are refused.
func (s *Servers) Close() error { return s.Apply(nil) }

// Probe connects to a server anew, whatever process is behind its address, and returns its run_id. It is how a server's health and
// its present process are found out; traffic is never the probe.
func (s *Servers) Probe(ctx context.Context, name string) (runID string, err error) {
	srv := s.acquire(name)
	if srv == nil {
		return "", fmt.Errorf("%w: %s", ErrUnknownServer, name)
	}
	defer s.release(srv)
	ctx, cancel := context.WithTimeout(ctx, 2*s.cfg.ConnectTimeout)
	defer cancel()
	client := newClient(s.options(s.withLogin(srv.cfg)))
	defer client.Close()
	runID, err = askRunID(ctx, client)
	if err != nil {
		return "", &ServerError{Server: name, Err: err}
	}
	return runID, nil
}

// Raw returns a client of the caller's own, which he closes, to whatever process is behind a server's address: for making a server ready that
// no topology names yet, and for looking after its health. It is never for what an application is answered with.
func (s *Servers) Raw(name string) (*redis.Client, error) {
	srv := s.acquire(name)
	if srv == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownServer, name)
	}
	defer s.release(srv)
	return newClient(s.options(s.withLogin(srv.cfg))), nil
}

// Open returns a client of the caller's own for bulk work on a server that need not be one of the cluster's. If c names
// a run_id, every connection reaches that process or fails. One reply may take as long as timeout.
func (s *Servers) Open(c ServerConfig, timeout time.Duration) *redis.Client {
	return newClient(s.bulkOptions(c, timeout))
}

// OpenDatabase is Open for another database of the server than 0.
func (s *Servers) OpenDatabase(c ServerConfig, db int, timeout time.Duration) *redis.Client {
	o := s.bulkOptions(c, timeout)
	o.DB = db
	return newClient(o)
}

// TrackingChannel is where the connections of OpenTracking get their messages.
const TrackingChannel = "__redis__:invalidate"

// OpenTracking is Open for a subscription to TrackingChannel, on which the server then names every key that changes.
func (s *Servers) OpenTracking(c ServerConfig, timeout time.Duration) *redis.Client {
	o := s.bulkOptions(c, timeout)
	check := o.OnConnect
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error {
		if err := check(ctx, cn); err != nil {
			return err
		}
		id, err := cn.ClientID(ctx).Result()
		if err != nil {
			return err
		}
		return cn.Do(ctx, "CLIENT", "TRACKING", "ON", "REDIRECT", id, "BCAST").Err()
	}
	return newClient(o)
}

func (s *Servers) bulkOptions(c ServerConfig, timeout time.Duration) *redis.Options {
	o := s.options(c)
	timeout = max(timeout, s.cfg.ConnectTimeout)
	o.ReadTimeout, o.WriteTimeout, o.PoolTimeout = timeout, timeout, timeout
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error {
		if c.RunID == "" {
			return nil
		}
		return s.check(ctx, cn, c)
	}
	return o
}

// Config returns the configuration of a server.
func (s *Servers) Config(name string) (ServerConfig, error) {
	srv := s.acquire(name)
	if srv == nil {
		return ServerConfig{}, fmt.Errorf("%w: %s", ErrUnknownServer, name)
	}
	defer s.release(srv)
	return s.withLogin(srv.cfg), nil
}

// Checked returns a client of the caller's own, which he closes, of at most so many connections: each reaches the process with this
// run_id or fails with an *IncarnationError. It is for bulk work, which must not take the connections of rows: one reply may
// take as long as timeout.
func (s *Servers) Checked(name, runID string, connections int, timeout time.Duration) (*redis.Client, error) {
	srv := s.acquire(name)
	if srv == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownServer, name)
	}
	defer s.release(srv)
	c := s.withLogin(srv.cfg)
	c.RunID = runID
	o := s.options(c)
	o.PoolSize, o.MaxActiveConns = connections, connections
	o.ReadTimeout, o.WriteTimeout, o.PoolTimeout = timeout, timeout, timeout
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error { return s.check(ctx, cn, c) }
	return newClient(o), nil
}

// acquire returns the present server of that name, nil if there is none. Every acquired server must be released.
func (s *Servers) acquire(name string) *server {
	s.mu.Lock()
	defer s.mu.Unlock()
	srv := s.byName[name]
	if srv != nil {
		srv.users++
	}
	return srv
}

// of returns the server that r may be used on. The error says why there is none.
func (s *Servers) of(r Ref) (*server, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.find(&r)
}

// find is of, with mu held.
func (s *Servers) find(r *Ref) (*server, error) {
	srv := s.byName[r.Server]
	if srv == nil {
		return nil, ErrUnknownServer
	}
	if r.RunID != "" && r.RunID != srv.cfg.RunID {
		return nil, &IncarnationError{Server: r.Server, Want: r.RunID, Got: srv.cfg.RunID}
	}
	srv.users++
	return srv, nil
}

// lend gives flights that have no server yet the ones that they may use. failed is told of those for which there is none, and why.
func (s *Servers) lend(flights []*flight, failed func(f *flight, err error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range flights {
		if f.srv != nil || f.ref.Server == "" {
			continue
		}
		var err error
		if f.srv, err = s.find(&f.ref); err != nil {
			failed(f, err)
		}
	}
}

// takeBack releases the servers of flights that end.
func (s *Servers) takeBack(list []landing) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range list {
		if f := list[i].flight; f.srv != nil {
			f.srv.users--
			s.closeUnused(f.srv)
			f.srv = nil
		}
	}
}

func (s *Servers) release(srv *server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	srv.users--
	s.closeUnused(srv)
}

// retire is called with mu held.
func (s *Servers) retire(srv *server) {
	srv.retired = true
	s.closeUnused(srv)
}

func (s *Servers) closeUnused(srv *server) {
	if srv.retired && srv.users == 0 {
		srv.listener.retire()
		if err := srv.client.Close(); err != nil && !errors.Is(err, redis.ErrClosed) {
			s.log.Warn("closing connections to a cache server", "server", srv.cfg.Name, "error", err)
		}
	}
}

func (s *Servers) open(c ServerConfig) *server {
	o := s.options(c)
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error { return s.check(ctx, cn, c) }
	client := newClient(o)
	return &server{cfg: c, client: client, trust: s.trustOf(c.Name), listener: newListener(client, s.cfg.IdleTimeout), gate: gate{min: s.cfg.RetryMin, max: s.cfg.RetryMax}}
}

// connectionName tells a sidecar's connections from those of other programs in a server's list of clients.
const connectionName = "ringside-internal"

// check names a connection, and refuses one to any process but the one named. It takes one round trip.
func (s *Servers) check(ctx context.Context, cn *redis.Conn, c ServerConfig) error {
	pipe := cn.Pipeline()
	info := pipe.Info(ctx, "server")
	pipe.Do(ctx, "CLIENT", "SETNAME", connectionName)
	_, _ = pipe.Exec(ctx) // info has its own error, and a connection works without a name
	got, err := parseRunID(info)
	if err != nil {
		return err
	}
	if got == c.RunID {
		return nil
	}
	s.metrics.refused.WithLabelValues(c.Name).Inc()
	if f := s.incarnation.Load(); f != nil {
		(*f)(c.Name, got)
	}
	return &IncarnationError{Server: c.Name, Want: c.RunID, Got: got}
}

// options are the same for every connection. No retries: what may be repeated is repeated by those who know. RESP 2 without push
// messages, identity and maintenance hand-shake: one HELLO per connection, no errors in the server's statistics.
func (s *Servers) options(c ServerConfig) *redis.Options {
	return &redis.Options{
		Addr: failpoint.Route(c.Addr), TLSConfig: c.TLS, Protocol: 2, DisableIdentity: true,
		Dialer:                   dial.Within(s.cfg.ConnectTimeout, c.TLS),
		CredentialsProvider:      s.credentials(c),
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		MaxRetries:               -1, DialerRetries: 1,
		DialTimeout: s.cfg.ConnectTimeout, ReadTimeout: s.cfg.ConnectTimeout, WriteTimeout: s.cfg.ConnectTimeout,
		ContextTimeoutEnabled: true,
		PoolSize:              s.cfg.Connections, MaxActiveConns: s.cfg.Connections, PipelinePoolSize: -1, PoolTimeout: s.cfg.PoolTimeout,
		ReadBufferSize: 8 << 10, WriteBufferSize: 32 << 10, // a script that fills many entries is sent by one system call
		ConnMaxIdleTime: s.cfg.IdleTimeout,
	}
}

// askRunID is asked of one connection, or of a client without a check.
func askRunID(ctx context.Context, c interface {
	Info(ctx context.Context, sections ...string) *redis.StringCmd
}) (string, error) {
	return parseRunID(c.Info(ctx, "server"))
}

// parseRunID reads the reply to INFO server.
func parseRunID(reply *redis.StringCmd) (string, error) {
	info, err := reply.Result()
	if err != nil {
		return "", fmt.Errorf("INFO server: %w", err)
	}
	if id := InfoField(info, "run_id"); id != "" {
		return id, nil
	}
	return "", errors.New("INFO server: no run_id in the answer")
}
