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

	// Beyond MaxClients, maxSurplus connections are read for at most surplusTimeout each: one may be a cancel request,
	// and libpq shows a refusal only if it comes after the negotiation of TLS. Further ones are refused unread.
	maxSurplus     = 128
	surplusTimeout = 5 * time.Second

	codeUnknownDatabase = "3D000"
)

var (
	errTooManyClients = &login.Error{
		Code: "53300", Message: "sorry, too many clients already",
		Hint: "Raise postgres.max_clients, and the sidecar's limit of open files with it.",
	}
	errShuttingDown = &login.Error{Code: "57P03", Message: "the sidecar is shutting down"}
)

// accept runs on the first loop.
func (s *Server) accept(a *evloop.Accepted) {
	v := &visitor{server: s, admitted: s.admit()}
	if !v.admitted && s.surplus.Add(1) > maxSurplus {
		s.surplus.Add(-1)
		s.refusedClients.Add(1)
		a.Refuse(errTooManyClients.Encode())
		return
	}
	s.logins.Go(func() {
		adopted := false
		if s.engines.panics.Run(func() { adopted = v.serve(a) }) != nil && v.conn != nil {
			_ = v.conn.Close() // the client may be in the middle of a message
		}
		if !adopted {
			v.leave()
		}
	})
}

// admit counts a client if there is room for it. Any goroutine.
func (s *Server) admit() bool {
	files := s.deps.Descriptors
	if int(s.clients.Add(1)) > s.access.Load().maxClients || files != nil && !files.Borrow(s.filesOfClient()) {
		s.clients.Add(-1)
		return false
	}
	return true
}

// release takes back admit. Any goroutine.
func (s *Server) release() {
	if files := s.deps.Descriptors; files != nil {
		files.Return(s.filesOfClient())
	}
	s.clients.Add(-1)
}

func (s *Server) filesOfClient() int {
	if s.cfg.Certificate != nil {
		return 3 // the loop reaches a TLS connection through a socket pair
	}
	return 1
}

// Descriptors returns how many file descriptors the server needs at most: for itself, and for its clients. Sessions on
// shards are not included.
func (s *Server) Descriptors() (own, clients int) {
	const listener, loop = 2, 3
	return listener + loop*len(s.engines.each) + maxSurplus, s.access.Load().maxClients * s.filesOfClient()
}

// visitor is a connection that the engine does not have. One goroutine serves it.
type visitor struct {
	server   *Server
	conn     net.Conn // nil until the login begins
	admitted bool     // it counts as a client; else as surplus
}

// admit gives a surplus connection a second chance: the place may have been held by a cancel request, or by a client
// whose close the loop had not seen yet.
func (v *visitor) admit() *login.Error {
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

func (v *visitor) leave() {
	if v.admitted {
		v.server.release()
	} else {
		v.server.surplus.Add(-1)
	}
}

// serve reports whether the engine has taken the client. Otherwise the connection is closed.
func (v *visitor) serve(a *evloop.Accepted) (adopted bool) {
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
	_ = r.Conn.Close() // nothing is left to say
	return false
}

// logIn returns a request whose connection has no deadline.
func (v *visitor) logIn(a *evloop.Accepted) (*login.Request, error) {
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

// noteFailure counts and logs why a connection did not become a client. Refusals are warnings, but at most one a
// second; connections that just end, as those of health checks do, are not.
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

// cancel returns when the request has reached the shards. Its sender waits for the close, so that the request cannot
// hit its next statement.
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

// handOver gives a client to an engine, or says why not.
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

// fairSlots returns how many sessions this sidecar can count on, on the shard where they are fewest.
func (s *Server) fairSlots() int {
	least := math.MaxInt
	for _, sh := range s.deps.Topology.Current().Shards {
		if clients, err := s.deps.Shards.Clients(sh.Name); err == nil {
			least = min(least, clients.FairSlots())
		}
	}
	return least
}

// relays reports whether the clients of a database go to the home shard's server, and not to an engine.
func (s *Server) relays(database string) bool {
	name, _, _ := strings.Cut(database, "/")
	return name != s.cfg.Database && s.cfg.MaxOtherClients > 0 && len(s.deps.Topology.Current().Shards) > 0
}

// resolveDatabase checks the database that a client asks for, and returns the shard that it names, if any.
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
