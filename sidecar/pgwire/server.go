package pgwire

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/login"
)

// Server is the SQL endpoint. It accepts clients, has them log in, and hands them to its engine.
type Server struct {
	cfg    Config // as it was given; what Reload changes is in access
	deps   Deps
	access atomic.Pointer[access]
	loop   *evloop.Loop
	engine *engine

	snapshots snapshots

	listener *evloop.Listener // set before ready is closed
	ready    chan struct{}
	closing  bool // no client is taken any more; on the loop only

	// logins are the goroutines of clients that the engine does not have. They end with loginCtx.
	logins    sync.WaitGroup
	loginCtx  context.Context
	endLogins context.CancelFunc

	clients        atomic.Int64  // those that count against MaxClients
	surplus        atomic.Int64  // connections beyond it, see maxSurplus
	refusedClients atomic.Uint64 // for MaxClients
	failedLogins   atomic.Uint64 // for a wrong password or an unknown user
	nextWarning    atomic.Int64  // Unix time from which a failed login is logged again
}

// access is the part of the configuration that can change while the server runs.
type access struct {
	users      map[string]User
	maxClients int
	acceptor   *login.Acceptor
}

// yieldSeldom is as long as the runtime lets any goroutine run. Each yield moves the loop to another thread, and the
// engine yields by itself whenever it has given a goroutine work.
const yieldSeldom = 10 * time.Millisecond

// New returns a server. It opens the event loop's descriptors and nothing else.
func New(cfg Config, deps Deps) (*Server, error) {
	var loopConfig evloop.Config
	if runtime.GOMAXPROCS(0) > 1 {
		loopConfig.YieldEvery = yieldSeldom
	}
	loop, err := evloop.New(loopConfig)
	if err != nil {
		return nil, fmt.Errorf("opening an event loop: %w", err)
	}
	s := &Server{cfg: cfg, deps: deps, loop: loop, ready: make(chan struct{})}
	s.loginCtx, s.endLogins = context.WithCancel(context.Background())
	s.Reload(cfg)
	s.deps.User = s.user
	s.engine = newEngine(loop, cfg, s.deps)
	s.startStats()
	return s, nil
}

// Reload takes over Users, Certificate and MaxClients. Clients that have logged in stay. Any goroutine.
func (s *Server) Reload(cfg Config) {
	passwords := make(map[string]string, len(cfg.Users))
	for name, u := range cfg.Users {
		passwords[name] = u.Password
	}
	acceptor := login.NewAcceptor(login.Config{
		Passwords: passwords, Certificate: cfg.Certificate, RequireTLS: s.cfg.RequireTLS,
	})
	s.access.Store(&access{users: cfg.Users, maxClients: cfg.MaxClients, acceptor: acceptor})
}

// RenewSessions has each session on a shard replaced as soon as no client uses it. Any goroutine.
func (s *Server) RenewSessions() { s.loop.Submit(s.engine.txns.Pools.Renew) }

// Receive takes a message of Deps.Broadcast, and returns when it is in force.
func (s *Server) Receive(message []byte) { s.engine.txns.Fences.Receive(message) }

func (s *Server) user(name string) (User, bool) {
	u, ok := s.access.Load().users[name]
	return u, ok
}

// Run serves until ctx ends, then stops at once: for a graceful stop call Drain first. It returns an error if it cannot
// listen or its loop fails.
func (s *Server) Run(ctx context.Context) error {
	// The loop is this goroutine's until it runs.
	if err := s.listen(); err != nil {
		s.stop()
		s.engine.wait()
		return err
	}
	s.engine.txns.Start()
	close(s.ready)
	defer context.AfterFunc(ctx, func() { s.loop.Submit(s.stop) })()
	err := s.loop.Run()
	if err != nil {
		s.stop()
		err = fmt.Errorf("event loop of the SQL port: %w", err)
	}
	s.engine.wait()
	s.logins.Wait()
	return err
}

func (s *Server) listen() (err error) {
	at := evloop.ListenConfig{Network: "tcp", Addr: s.cfg.Listen, Mode: s.cfg.SocketMode}
	if path, ok := strings.CutPrefix(at.Addr, "unix:"); ok {
		at.Network, at.Addr = "unix", path
	}
	if s.listener, err = s.loop.Listen(at, s.accept); err != nil {
		return fmt.Errorf("listening for PostgreSQL clients on %s: %w", s.cfg.Listen, err)
	}
	return nil
}

// stop runs on the loop, or while the loop does not run.
func (s *Server) stop() {
	s.closing = true
	s.endLogins()
	s.engine.stop()
	s.loop.Stop()
}

// Ready is closed when clients can connect.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Addr is where clients connect. Only after Ready.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

func (s *Server) isReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// Wake tells the server that the topology has changed. Any goroutine.
func (s *Server) Wake() {
	if s.isReady() { // before that there is no client to tell, and tasks would pile up
		s.loop.Submit(s.engine.txns.TopologyChanged)
	}
}

// Drain stops accepting, and closes each client as soon as it is in no transaction. It returns when no client is left,
// or with ctx's error.
func (s *Server) Drain(ctx context.Context) error {
	if !s.isReady() {
		return nil
	}
	drained := make(chan struct{})
	running := s.loop.Submit(func() {
		s.closing = true
		s.listener.Close()
		s.endLogins()
		s.engine.drain(func() { close(drained) })
	})
	if !running {
		return nil
	}
	select {
	case <-drained:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%d SQL clients still had transactions under way: %w", s.clients.Load(), ctx.Err())
	}
}
