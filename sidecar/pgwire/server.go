package pgwire

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/login"
	"ringside/sidecar/pgwire/internal/schemas"
)

// Server is the SQL endpoint. It accepts clients, has them log in, and hands each to one of its engines.
type Server struct {
	cfg     Config // as it was given; what Reload changes is in access
	deps    Deps
	access  atomic.Pointer[access]
	engines *engines
	others  *otherDatabases

	snapshots snapshots

	listener *evloop.Listener // on the first loop; set before ready is closed
	ready    chan struct{}

	// logins are the goroutines of clients that no engine has. They end with loginCtx.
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

// New returns a server. It opens the event loops' descriptors and nothing else.
func New(cfg Config, deps Deps) (s *Server, err error) {
	s = &Server{cfg: cfg, deps: deps, ready: make(chan struct{})}
	s.Reload(cfg)
	s.deps.User = s.user
	s.others = newOtherDatabases(&s.cfg, &s.deps)
	if s.engines, err = newEngines(cfg, s.deps); err != nil {
		return nil, err
	}
	s.loginCtx, s.endLogins = context.WithCancel(context.Background())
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
func (s *Server) RenewSessions() { s.engines.submit(func(e *engine) { e.txns.RenewSessions() }) }

// Receive takes a message of Deps.Broadcast, and returns when it is in force.
func (s *Server) Receive(message []byte) { s.engines.receive(message) }

// Answer takes a question of Deps.AskAll, or of a mover. Any goroutine.
func (s *Server) Answer(question []byte) []byte { return s.engines.answer(question) }

func (s *Server) user(name string) (User, bool) {
	u, ok := s.access.Load().users[name]
	return u, ok
}

// Run serves until ctx ends, then stops at once: for a graceful stop call Drain first. It returns an error if it cannot
// listen or a loop fails.
func (s *Server) Run(ctx context.Context) error {
	defer s.logins.Wait()
	defer s.endLogins()
	// The loops are this goroutine's until they run.
	if err := s.listen(); err != nil {
		s.engines.abandon()
		return err
	}
	follower := &schemas.Follower{Source: s.engines.schemas, Rank: s.deps.Rank, Log: s.deps.Log}
	first := s.engines.each[0].runner
	first.Go(follower.Run)
	first.Go(s.engines.deadlocks.Run)
	first.Go(s.sampleCounts)
	close(s.ready)
	if err := s.engines.run(ctx); err != nil {
		return fmt.Errorf("event loop of the SQL port: %w", err)
	}
	return nil
}

func (s *Server) listen() (err error) {
	at := evloop.ListenConfig{Network: "tcp", Addr: s.cfg.Listen, Mode: s.cfg.SocketMode}
	if path, ok := strings.CutPrefix(at.Addr, "unix:"); ok {
		at.Network = "unix"
		at.Addr = path
	}
	if s.listener, err = s.engines.each[0].runner.Listen(at, s.accept); err != nil {
		return fmt.Errorf("listening for PostgreSQL clients on %s: %w", s.cfg.Listen, err)
	}
	return nil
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
		s.engines.submit(func(e *engine) { e.txns.TopologyChanged() })
	}
}

// Drain stops accepting, and closes each client as soon as it is in no transaction. It returns when no client is left,
// or with ctx's error.
func (s *Server) Drain(ctx context.Context) error {
	if !s.isReady() {
		return nil
	}
	drained := make(chan struct{}, len(s.engines.each))
	running := s.engines.submit(func(e *engine) {
		if e.index == 0 {
			s.listener.Close()
			s.endLogins()
		}
		e.drain(func() { drained <- struct{}{} })
	})
	for ; running > 0; running-- {
		select {
		case <-drained:
		case <-ctx.Done():
			return fmt.Errorf("%d SQL clients still had transactions under way: %w", s.clients.Load(), ctx.Err())
		}
	}
	return nil
}
