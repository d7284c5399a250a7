package proxy

import (
	"errors"

	"ringside/sidecar/topology"
)

var errDeposed = errors.New("is no longer the primary of its Sentinels, and the ring has not followed yet; " +
	"if this lasts, `ringside status` says why")

// failoverWatcher is a Cluster that knows of failovers before the topology does. It calls Server.Wake at each change.
type failoverWatcher interface {
	// Deposed reports whether Sentinels have replaced the process that c names. The loops call it; it must not block.
	Deposed(c *topology.Cache) bool
}

// deposed reports whether a server would acknowledge writes that its next resync deletes.
func (s *Server) deposed(c *topology.Cache) bool {
	watcher, ok := s.deps.Cluster.(failoverWatcher)
	return ok && watcher.Deposed(c)
}

// leaveDeposed ends the worker's connections to deposed servers. The handshake refuses new ones.
func (w *worker) leaveDeposed() {
	t := w.routes.topology
	for i := 0; t != nil && i < len(t.Caches); i++ {
		if w.server.deposed(&t.Caches[i]) {
			w.adopt(t) // which reviews every kind of connection
			return
		}
	}
}
