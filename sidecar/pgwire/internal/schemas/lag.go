package schemas

import (
	"slices"
	"sync"
	"sync/atomic"

	"ringside/internal/sql/bind"
)

// maxDeferred bounds the DDL that a Source remembers. A sidecar without statements may never load it.
const maxDeferred = 1024

// deferrals is the DDL that the loaded schema may lack.
type deferrals struct {
	count atomic.Uint64 // of the calls of Defer

	mu      sync.Mutex // guards the list, and is held to replace Source.loaded or its lag
	pending []deferral
}

type deferral struct {
	bind.Outdated
	begun uint64 // the loads that had begun when it was committed
}

// Defer follows DDL for which bind.Schema.Outdates has allowed that. Current goes on giving the schema, and Lag says
// what it may be wrong about, until a load that begins after the call has succeeded. It does not wait for a load.
func (s *Source) Defer(o bind.Outdated) {
	d := &s.deferred
	d.count.Add(1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.pending) == maxDeferred {
		s.Expire()
		d.pending = nil
		return
	}
	d.pending = append(d.pending, deferral{o, s.loads.Begun()})
	if l := s.loaded.Load(); l != nil {
		lag := l.lag.Load().Clone()
		lag.Add(l.schema, o)
		l.lag.Store(lag)
	}
}

// Lag returns what a result of Current may be wrong about, or nil. It does not block.
func (s *Source) Lag(schema *bind.Schema) *bind.Lag {
	if schema == s.unsharded { // it knows no name
		return nil
	}
	if l := s.loaded.Load(); l != nil && l.schema == schema {
		return l.lag.Load()
	}
	replaced := &bind.Lag{}
	replaced.Add(schema, bind.Outdated{All: true})
	return replaced
}

func (s *Source) lags() bool {
	l := s.loaded.Load()
	return l != nil && l.lag.Load() != nil
}

// install ends a load. next may be nil, or the present one. It lags by the DDL that was committed during the load.
func (s *Source) install(next *loaded) {
	d, number := &s.deferred, s.loads.Begun()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pending = slices.DeleteFunc(d.pending, func(p deferral) bool { return p.begun < number })
	if next != nil {
		var lag *bind.Lag
		if len(d.pending) > 0 {
			lag = &bind.Lag{}
		}
		for _, p := range d.pending {
			lag.Add(next.schema, p.Outdated)
		}
		next.lag.Store(lag)
	}
	s.loaded.Store(next)
}
