package proxy

import (
	"slices"

	"ringside/internal/keyplace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/vnodetable"
	"ringside/sidecar/topology"
)

// Wake has every loop act by the present topology, also those on which nothing happens: until their connections say so, the cache servers must
// take them for users of the former one. Any goroutine; it does not wait.
func (s *Server) Wake() {
	for _, w := range s.allWorkers() {
		w.loop.Submit(func() {
			w.turn()
			w.leaveDeposed()
		})
	}
}

// allWorkers returns those that serve clients, and those of Readers.
func (s *Server) allWorkers() []*worker { return slices.Concat(s.workers, s.readers) }

// Prepare works out what every loop looks up in a topology that is about to be published. Left to the loops it would keep their clients waiting, each for some
// milliseconds. Any goroutine.
func (s *Server) Prepare(t *topology.Topology) { s.tables.Store(newVnodeTables(t)) }

// tablesOf returns what Prepare has worked out, or does so now.
func (s *Server) tablesOf(t *topology.Topology) *vnodeTables {
	if known := s.tables.Load(); known != nil && known.topology == t {
		return known
	}
	made := newVnodeTables(t)
	s.tables.Store(made)
	return made
}

// vnodeTables are what loops look up in one topology. They are shared: read only.
type vnodeTables struct {
	topology *topology.Topology
	owners   vnodetable.Table[uint16] // of plain keys, once all are handed over
	keys     keyplace.Map
	rows     rowroute.Index
}

func newVnodeTables(t *topology.Topology) *vnodeTables {
	return &vnodeTables{topology: t, owners: vnodetable.Pack(t.PlainOf), keys: keyplace.Of(t), rows: rowroute.Pack(t)}
}
