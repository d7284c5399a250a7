package proxy

import (
	"errors"

	"ringside/resp"
	"ringside/sidecar/internal/heat"
)

// loadObserver is a Cluster that shows operators the load of each cache server. The loops call it, so it must not
// block. They never call it for a command that succeeds.
type loadObserver interface {
	// CountUnreachable counts a client's request that failed because the server could not be asked, or was silent.
	CountUnreachable(server string)
	// CountErrorReply counts an error with which the server answered a client's request.
	CountErrorReply(server string)
	// AddCounter takes a worker's counter of hash tags.
	AddCounter(tags *heat.Keys)
}

// observe calls report if there is an observer.
func (s *Server) observe(report func(loadObserver)) {
	if observer, ok := s.deps.Cluster.(loadObserver); ok {
		report(observer)
	}
}

// countOutage counts the error of a request for the cache server that it names, if any.
func (s *Server) countOutage(r *request, err error) {
	if down, ok := errors.AsType[*CacheDownError](err); ok && r.client != nil {
		s.observe(func(o loadObserver) { o.CountUnreachable(down.Server) })
	}
}

// countErrorReply counts a server's reply to a client's request, if it is an error.
func (s *Server) countErrorReply(u *upstream, r *request, frame []byte) {
	if resp.IsError(frame) && r.client != nil {
		s.observe(func(o loadObserver) { o.CountErrorReply(u.name) })
	}
}
