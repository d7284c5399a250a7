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

// Server is the SQL port. It accepts clients, has them log in, and hands each to one of its event loops.
type Server struct {
	// cfg is the configuration as New was given it. The present values of what Reload changes are in access.
	cfg Config
	// deps are the other components of the sidecar that the server uses, such as the topology and the log. They are as
	// New was given them, except that New has set User, the function that looks a user up.
	deps Deps
	// access holds the present users, certificate and limit of clients. Reload replaces it.
	access atomic.Pointer[access]
	// engines are the event loops that serve the clients after their login.
	engines *engines
	// others relays the clients of other databases to the home shard's server.
	others *otherDatabases

	// snapshots has the latest statistics, and the history of the counters.
	snapshots snapshots

	// listener accepts connections on the first event loop. It is set before ready is closed.
	listener *evloop.Listener
	// ready is closed when the server is listening.
	ready chan struct{}

	// logins tracks the goroutines of the connections that no event loop serves: logins, cancel requests, and clients
	// of the console or of other databases.
	logins sync.WaitGroup
	// loginCtx ends when the server drains or stops, which ends the goroutines in logins.
	loginCtx context.Context
	// endLogins cancels loginCtx.
	endLogins context.CancelFunc

	// clients is the number of connections that count against MaxClients at present.
	clients atomic.Int64
	// surplus is the number of connections beyond MaxClients whose start-up messages are being read at present, at most
	// maxSurplus. They are not refused unread, because they may be cancel requests.
	surplus atomic.Int64
	// refusedClients counts the connections that were refused because there was no room for another client.
	refusedClients atomic.Uint64
	// failedLogins counts the logins that were refused for a wrong password or an unknown user.
	failedLogins atomic.Uint64
	// nextWarning is the Unix time, in seconds, from which a refused login is logged as a warning again.
	nextWarning atomic.Int64
}

// access is the part of the configuration that can change while the server runs.
type access struct {
	// users are the roles that may log in, by name.
	users map[string]User
	// maxClients is the present value of Config.MaxClients.
	maxClients int
	// acceptor negotiates TLS and authenticates new connections, with the present certificate and passwords.
	acceptor *login.Acceptor
}

// New returns a server that does not listen until Run is called. It opens the event loops' file descriptors, and
// registers the metrics.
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

// Reload applies the Users, Certificate and MaxClients of cfg, and ignores its other fields. Clients that have logged
// in stay connected. Any goroutine may call it.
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

// RenewSessions has each session on a shard or a replica replaced as soon as no client uses it. It does not wait for
// that. Any goroutine may call it.
func (s *Server) RenewSessions() { s.engines.submit(func(e *engine) { e.txns.RenewSessions() }) }

// Receive applies a message that a sidecar has sent by Deps.Broadcast about a schema migration, such as to block or
// unblock the statements that the migration affects, or to read the system catalogs again. It returns when all event
// loops have acted on it, or after a time limit.
func (s *Server) Receive(message []byte) { s.engines.receive(message) }

// Answer returns this sidecar's JSON reply to a request that another process, or this one, has sent to all sidecars.
// The request is to find a client, to cancel its statement or disconnect it, to list the clients that hold sessions, or
// to pause transactions, as for a move of rows between shards. The reply is nil if the request cannot be decoded.
// Answer waits a limited time for the event loops, and any other goroutine may call it.
func (s *Server) Answer(question []byte) []byte { return s.engines.answer(question) }

// user returns the user of that name as of the last Reload, and reports whether there is one.
func (s *Server) user(name string) (User, bool) {
	u, ok := s.access.Load().users[name]
	return u, ok
}

// Run listens, and serves until ctx ends. It then stops at once, so call Drain first for a graceful stop. It returns an
// error if it cannot listen or an event loop fails.
func (s *Server) Run(ctx context.Context) error {
	defer s.logins.Wait()
	defer s.endLogins()
	// This goroutine may use the event loops directly, since they do not run yet.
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

// listen opens the socket of Config.Listen on the first event loop, and sets s.listener.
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

// Ready returns a channel that is closed when clients can connect.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Addr returns the address on which the server listens. It may be called only after the channel of Ready is closed.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// isReady reports, without waiting, whether the server has begun to listen.
func (s *Server) isReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// Wake tells the server that the topology has changed, so that it checks whether the rows of open transactions have
// moved. Any goroutine may call it.
func (s *Server) Wake() {
	// Until the server is ready it has no client to tell, and the submitted calls would pile up.
	if s.isReady() {
		s.engines.submit(func(e *engine) { e.txns.TopologyChanged() })
	}
}

// Drain stops accepting, and closes each client as soon as it is in no transaction. Logins under way, and clients of
// the console or of other databases, are ended at once. It returns when the event loops have no client left, or with
// ctx's error.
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
