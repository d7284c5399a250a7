package pgwire

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/failpoint"
	"ringside/sidecar/pgwire/internal/console"
	"ringside/sidecar/pgwire/internal/login"
	"ringside/sidecar/topology"
)

const (
	// loginTimeout bounds the time from accept to AuthenticationOk.
	loginTimeout = 30 * time.Second

	// maxSurplus is how many connections beyond MaxClients are read before they are refused. Such a connection may be a
	// cancel request, and libpq shows a refusal only if it comes after the negotiation of TLS. Further connections are
	// refused unread.
	maxSurplus = 128
	// surplusTimeout replaces loginTimeout for a connection beyond MaxClients.
	surplusTimeout = 5 * time.Second

	// codeUnknownDatabase is the SQLSTATE for a database that does not exist.
	codeUnknownDatabase = "3D000"
)

var (
	// errTooManyClients refuses a login for which MaxClients or the budget of file descriptors has no room.
	errTooManyClients = &login.Error{
		Code: "53300", Message: "sorry, too many clients already",
		Hint: "Raise postgres.max_clients, and the sidecar's limit of open files with it.",
	}
	// errShuttingDown refuses a login that ends after the event loops have stopped taking clients.
	errShuttingDown = &login.Error{Code: "57P03", Message: "the sidecar is shutting down"}
)

// accept starts a goroutine that logs in a new connection. It refuses the connection at once if MaxClients or the
// budget of file descriptors has no room, and maxSurplus further connections are already being read. The listener calls
// it on the first event loop.
func (s *Server) accept(a *evloop.Accepted) {
	v := &loginConn{server: s, admitted: s.admit()}
	if !v.admitted && s.surplus.Add(1) > maxSurplus {
		s.surplus.Add(-1)
		s.refusedClients.Add(1)
		a.Refuse(errTooManyClients.Encode())
		return
	}
	s.logins.Go(func() {
		adopted := false
		if s.engines.panics.Run(func() { adopted = v.serve(a) }) != nil && v.conn != nil {
			// After a panic the connection is closed without an error message, since the client may be in the middle of
			// another message.
			_ = v.conn.Close()
		}
		if !adopted {
			v.leave()
		}
	})
}

// admit counts one more client against MaxClients and borrows its file descriptors. It reports false, and changes
// nothing, if there is no room. Any goroutine may call it.
func (s *Server) admit() bool {
	files := s.deps.Descriptors
	if int(s.clients.Add(1)) > s.access.Load().maxClients || files != nil && !files.Borrow(s.filesOfClient()) {
		s.clients.Add(-1)
		return false
	}
	return true
}

// release stops counting a client against MaxClients and returns its file descriptors, when the client has left. It
// undoes a successful admit. Any goroutine may call it.
func (s *Server) release() {
	if files := s.deps.Descriptors; files != nil {
		files.Return(s.filesOfClient())
	}
	s.clients.Add(-1)
}

// filesOfClient returns how many file descriptors one client's connection may need.
func (s *Server) filesOfClient() int {
	if s.cfg.Certificate != nil {
		// An event loop reaches a TLS connection through a socket pair.
		return 3
	}
	return 1
}

// Descriptors returns how many file descriptors the server needs at most: own for itself, and clients for MaxClients
// clients. Sessions on shards are not included.
func (s *Server) Descriptors() (own, clients int) {
	const listener, loop = 2, 3
	return listener + loop*len(s.engines.each) + maxSurplus, s.access.Load().maxClients * s.filesOfClient()
}

// loginConn is an accepted connection that no event loop has taken over: it is logging in, or it is a cancel request, a
// client of the console or a client of another database. One goroutine serves it.
type loginConn struct {
	// server is the server that has accepted the connection.
	server *Server
	// conn is the connection in blocking form. It is nil until the login begins.
	conn net.Conn
	// admitted is true if the connection counts against MaxClients. If it is false, the connection is one of at most
	// maxSurplus beyond that limit, which are read only to serve a cancel request or to be refused, unless a place
	// becomes free.
	admitted bool
}

// admit makes sure that the connection counts against MaxClients, or returns the refusal. The login calls it, which
// gives a connection that was accepted beyond that limit a second chance: its place may have been held by a cancel
// request, or by a client whose close the event loop had not seen yet.
func (v *loginConn) admit() *login.Error {
	s := v.server
	if v.admitted {
		return nil
	}
	if v.admitted = s.admit(); !v.admitted {
		s.refusedClients.Add(1)
		return errTooManyClients
	}
	s.surplus.Add(-1)
	return nil
}

// leave frees the connection's place among the MaxClients clients, or among the maxSurplus connections that are
// accepted beyond that limit. It is called when the connection ends, unless an event loop has taken the client over.
func (v *loginConn) leave() {
	if v.admitted {
		v.server.release()
	} else {
		v.server.surplus.Add(-1)
	}
}

// serve logs the connection in and serves what it asks for: a cancel request, the administrative console, another
// database, or the sharded database. It reports true if an event loop has taken the client over. Otherwise the
// connection is closed.
func (v *loginConn) serve(a *evloop.Accepted) (adopted bool) {
	s := v.server
	r, err := v.logIn(a)
	switch {
	case err != nil:
		s.noteFailure(a.RemoteAddr(), err)
		return false
	case r.Cancel != nil:
		s.cancel(*r.Cancel)
	case r.Database == console.Database:
		s.serveConsole(s.loginCtx, r)
	case s.relays(r.Database):
		if refusal := s.others.serve(s.loginCtx, r); refusal != nil {
			s.noteFailure(a.RemoteAddr(), refusal)
			login.Refuse(r.Conn, refusal)
		}
	default:
		refusal := s.handOver(r)
		if refusal != nil {
			s.noteFailure(a.RemoteAddr(), refusal)
			login.Refuse(r.Conn, refusal)
		}
		return refusal == nil
	}
	// An error of Close does not matter, since the client has had its last message.
	_ = r.Conn.Close()
	return false
}

// logIn negotiates TLS, reads the start-up message and authenticates the client. All that must end within loginTimeout,
// or within the shorter surplusTimeout for a connection beyond MaxClients. The connection of the returned request has
// no deadline.
func (v *loginConn) logIn(a *evloop.Accepted) (*login.Request, error) {
	conn, err := a.NetConn()
	if err != nil {
		return nil, err
	}
	v.conn = conn
	timeout := loginTimeout
	if !v.admitted {
		timeout = surplusTimeout
	}
	ctx, cancel := context.WithTimeout(v.server.loginCtx, timeout)
	defer cancel()
	inTime := context.AfterFunc(ctx, func() { _ = conn.Close() })
	r, err := v.server.access.Load().acceptor.Accept(conn, v.admit)
	if _, refused := errors.AsType[*login.Error](err); !inTime() && !refused {
		return nil, fmt.Errorf("the login was not completed: %w", ctx.Err())
	}
	return r, err
}

// noteFailure logs why the connection from the address client did not log in, and counts a wrong password. It logs
// refusals as warnings, but at most one a second. Connections that just end, as those of health checks do, are logged
// at the debug level.
func (s *Server) noteFailure(client net.Addr, err error) {
	log := s.deps.Log.Debug
	if refusal, ok := errors.AsType[*login.Error](err); ok {
		if refusal.Code == login.CodeInvalidPassword {
			s.failedLogins.Add(1)
		}
		if now := time.Now().Unix(); s.nextWarning.Swap(now+1) <= now {
			log = s.deps.Log.Warn
		}
	}
	log("a SQL client did not log in", "client", client, "error", fmt.Sprintf("%.300s", err))
}

// cancel serves a CancelRequest for the client that has key, and waits until the request has reached the shards, but at
// most for loginTimeout or until the server drains. The sender waits until its connection is closed, which keeps the
// request from hitting the client's next statement.
func (s *Server) cancel(key login.CancelKey) {
	if s.others.cancel(s.loginCtx, key) {
		return
	}
	done := make(chan struct{})
	if e := s.engines.of(key.PID); !e.runner.Submit(func() { e.cancel(key, func() { close(done) }) }) {
		return
	}
	select {
	case <-done:
	case <-s.loginCtx.Done():
	case <-time.After(loginTimeout):
	}
}

// handOver gives an authenticated client to one of the event loops, which serves it from then on, and returns nil when
// that loop has taken it. It returns a refusal if the database cannot be served or the server is stopping.
func (s *Server) handOver(r *login.Request) *login.Error {
	failpoint.At(failpoint.SQLLogin)
	shard, refusal := resolveDatabase(r.Database, s.cfg.Database, s.deps.Topology.Current())
	if refusal != nil {
		return refusal
	}
	e := s.engines.choose(int(s.clients.Load()), s.fairSlots())
	taken := make(chan bool, 1)
	running := e.runner.Submit(func() {
		if !e.closing {
			e.adopt(r, shard, s.release)
		}
		taken <- !e.closing
	})
	if !running || !<-taken {
		return errShuttingDown
	}
	return nil
}

// fairSlots returns this sidecar's fair share of the connections that all sidecars may open to a shard, for the shard
// where that share is smallest.
func (s *Server) fairSlots() int {
	least := math.MaxInt
	for _, sh := range s.deps.Topology.Current().Shards {
		if clients, err := s.deps.Shards.Clients(sh.Name); err == nil {
			least = min(least, clients.FairSlots())
		}
	}
	return least
}

// relays reports whether the clients of a database just have their bytes copied to and from one server, instead of
// having their statements routed. The server is that of the home shard, which has the unsharded tables. It reports true
// for any database but Config.Database, if Config.MaxOtherClients allows such clients and the cluster has a shard. A
// suffix /shard of the name is ignored.
func (s *Server) relays(database string) bool {
	name, _, _ := strings.Cut(database, "/")
	return name != s.cfg.Database && s.cfg.MaxOtherClients > 0 && len(s.deps.Topology.Current().Shards) > 0
}

// resolveDatabase checks the database name that a client has asked for against the one that is served, and checks that
// the cluster can serve SQL. For a name of the form database/shard it returns the shard, and otherwise "".
func resolveDatabase(asked, served string, t *topology.Topology) (shard string, _ *login.Error) {
	unknown := func(hint string, args ...any) *login.Error {
		return &login.Error{
			Code: codeUnknownDatabase, Message: fmt.Sprintf("database %q does not exist", asked),
			Hint: fmt.Sprintf(hint, args...),
		}
	}
	name, shard, namesShard := strings.Cut(asked, "/")
	switch {
	case name != served:
		return "", unknown("This port serves the database %q.", served)
	case t.Format() < topology.Format2:
		return "", &login.Error{
			Code: "55000",
			Message: "the SQL port needs cluster format 2, and this cluster has format 1: " +
				"run `ringside cluster upgrade` first",
		}
	case len(t.Shards) == 0:
		return "", &login.Error{Code: "55000", Message: "the cluster has no shard: run `ringside shard add` first"}
	case namesShard && t.ShardIndex(shard) < 0:
		names := each.Map(t.Shards, func(sh topology.Shard) string { return sh.Name })
		return "", unknown("After the / comes the name of a shard: %s.", strings.Join(names, ", "))
	}
	return shard, nil
}
